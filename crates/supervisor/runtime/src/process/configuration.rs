//! Reads the configuration of one process from its arguments, and validates it.

use std::sync::Arc;

use base_names::Component;

use crate::config::{Config, ConfigError, Scope, ValueArguments};

/// Reads and validates the configuration of a process. `arguments` are those after its child's path.
pub fn load_config(
    component: Component,
    values: &ValueArguments,
    arguments: &[String],
) -> Result<Arc<Config>, ConfigError> {
    let document = values.document()?;
    if let Some(key) = document.pod_only_keys()?.first() {
        return Err(ConfigError::new(key, "only the Pilothouse chart can apply this key; remove it"));
    }

    let config = Config::new(&document)?;
    let extra_arguments = [&config.child_arguments(component), arguments].concat();
    if config.adopts(component, &extra_arguments)
        && let Some(key) = document.key_outside(Scope::Adopted)
    {
        let problem = "an API server with --etcd-servers keeps its own flags; use a flag instead";
        return Err(ConfigError::new(key, problem));
    }

    config.validate_for(component, &extra_arguments)?;
    // etcd also takes its flags from the variables that it inherits from this process.
    if component == Component::Etcd {
        config.validate_etcd_environment(base_process::environment_variables())?;
    }
    document.check_upstream_fields()?;
    Ok(Arc::new(config))
}
