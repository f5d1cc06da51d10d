//! Selects between an API server that Pilothouse configures and one that keeps its own flags.

use base_names::Component;
use base_wait::Progress;
use supervisor_runtime::config::Config;
use supervisor_runtime::lifecycle::{
    ChildCommand, ChildExit, Configuration, Health, PrepareError, RestartCheck, Supervised,
};
use supervisor_runtime::{Context, Credentials, FileInput, RuntimeError, SupervisedComponent};

use crate::apiserver::adopted::Adopted;
use crate::apiserver::adopted::flags::OwnFlags;
use crate::apiserver::component::Apiserver;
use crate::apiserver::configuration::{ApiserverConfiguration, CREDENTIALS};

/// Either kind of API server. With the default parameters, it holds the settings.
/// [`SupervisedComponent::supervised`] turns those into a `Mode` that holds the lifecycle hooks.
#[derive(Debug)]
pub enum Mode<M = ApiserverConfiguration, A = OwnFlags> {
    /// The supervisor generates the flags.
    Managed(M),
    /// The operator provides the flags.
    Adopted(A),
}

impl SupervisedComponent for Mode {
    type Supervised = Mode<Apiserver, Adopted>;

    fn new(component: Component, config: &Config) -> Result<Self, RuntimeError> {
        if config.adopts(component, &config.api_server.extra_args) {
            return Ok(Self::Adopted(OwnFlags::read(config)?));
        }
        Ok(Self::Managed(ApiserverConfiguration::read(config)?))
    }

    fn credentials(&self) -> Credentials {
        CREDENTIALS
    }

    fn files(&self) -> Option<Vec<FileInput>> {
        if let Self::Adopted(flags) = self { Some(flags.files.clone()) } else { None }
    }

    fn policy(&self) -> Configuration {
        match self {
            Self::Managed(configuration) => configuration.lifecycle(),
            Self::Adopted(flags) => flags.policy.clone(),
        }
    }

    fn supervised(self, context: Context) -> Result<Self::Supervised, RuntimeError> {
        match self {
            Self::Managed(configuration) => Apiserver::new(configuration, context).map(Mode::Managed),
            Self::Adopted(flags) => Adopted::new(flags, context).map(Mode::Adopted),
        }
    }
}

/// Calls an async hook on whichever kind of API server the mode holds.
macro_rules! delegate {
    ($mode:ident.$hook:ident($($argument:ident),*)) => {
        match $mode {
            Mode::Managed(hooks) => hooks.$hook($($argument),*).await,
            Mode::Adopted(hooks) => hooks.$hook($($argument),*).await,
        }
    };
}

impl Supervised for Mode<Apiserver, Adopted> {
    async fn prepare(&self, progress: &dyn Progress) -> Result<ChildCommand, PrepareError> {
        delegate!(self.prepare(progress))
    }

    async fn health(&self) -> Health {
        delegate!(self.health())
    }

    async fn can_restart(&self) -> RestartCheck {
        delegate!(self.can_restart())
    }

    async fn delay_shutdown(&self, progress: &dyn Progress) {
        delegate!(self.delay_shutdown(progress));
    }

    async fn shutdown_is_futile(&self) -> String {
        delegate!(self.shutdown_is_futile())
    }

    async fn until_sleep(&self) -> String {
        delegate!(self.until_sleep())
    }

    fn freezes(&self) -> bool {
        matches!(self, Self::Managed(hooks) if hooks.freezes())
    }

    async fn until_wake(&self) -> String {
        delegate!(self.until_wake())
    }

    async fn on_exit(&self, exit: ChildExit, stopping: bool) {
        delegate!(self.on_exit(exit, stopping));
    }
}
