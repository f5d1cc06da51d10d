//! Collects from the state directory of a control plane on this machine, running or not.

use std::path::Path;

use anyhow::Result;
use base_names::files;
use base_telemetry::error_chain;

use crate::diagnose::Archive;
use crate::diagnose::log_tail::LogTail;
use crate::local::{ClusterName, Plan, SELF, StatePaths, control_plane_status};

/// Collects the status, the settings, the records and the logs.
pub(crate) async fn collect_local(paths: &StatePaths, name: &ClusterName) -> Result<Archive> {
    let plan = Plan::load(paths, name)?;
    let mut archive = Archive::new()?;
    match control_plane_status(&plan, paths).await {
        Ok(status) => archive.add_status(&status),
        Err(error) => archive.add_problem("the status", &error_chain(&error)),
    }

    let generations = paths.trust().join(files::GENERATIONS);
    for path in [
        paths.manifest(),
        paths.cluster_record(),
        paths.version_record(),
        paths.settings_record(),
        paths.desired_keys(),
        generations,
    ] {
        let content = read(&path, &mut archive);
        let file = path.file_name().unwrap_or_default().to_string_lossy();
        match serde_json::from_slice(&content) {
            Ok(value) => archive.add_json(&file, value),
            // The file is missing or empty, or `read` has already recorded a problem.
            Err(_) if content.is_empty() => {}
            Err(_) => archive.add_text(&file, &String::from_utf8_lossy(&content)),
        }
    }

    for instance in plan.instances.iter().map(|instance| instance.name.as_str()).chain([SELF]) {
        let mut log = LogTail::default();
        for path in [paths.rotated_log(instance), paths.log(instance)] {
            log.push(&read(&path, &mut archive));
        }
        archive.add_log(instance, log);
    }
    Ok(archive)
}

/// Returns a file's content. A missing file counts as empty, and other errors become problems.
fn read(path: &Path, archive: &mut Archive) -> Vec<u8> {
    std::fs::read(path).unwrap_or_else(|error| {
        if error.kind() != std::io::ErrorKind::NotFound {
            archive.add_problem(&path.display().to_string(), &error.to_string());
        }
        Vec::new()
    })
}
