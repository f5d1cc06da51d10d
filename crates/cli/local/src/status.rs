//! The state of every instance, asked of each supervisor at once, whoever runs it.
//! Refuses to wait: who does not answer within a second is told to be unresponsive or absent.

use std::collections::BTreeMap;

use cli_status::InstanceStatus;
use net_health::{HealthClient, HealthClientError, StatusDocument};
use tokio::task::JoinSet;

use crate::log_files;
use crate::paths::{SELF, StatePaths};
use crate::pid_file::PidFile;
use crate::plan::{Instance, Plan};

/// A client with the limits of a status question.
pub(crate) fn health_client() -> Result<HealthClient, HealthClientError> {
    HealthClient::new(crate::probes::ANSWER_LIMIT)
}

/// Asks every supervisor of the plan, all at once.
pub async fn gather(plan: &Plan, paths: &StatePaths) -> Result<Vec<InstanceStatus>, HealthClientError> {
    let client = health_client()?;
    let mut questions = JoinSet::new();
    for (place, instance) in plan.instances.iter().enumerate() {
        let (client, url) = (client.clone(), instance.health_url());
        questions.spawn(async move { (place, client.status(&url).await.ok()) });
    }
    let mut documents: BTreeMap<usize, StatusDocument> = BTreeMap::new();
    while let Some(answer) = questions.join_next().await {
        if let Ok((place, Some(document))) = answer {
            documents.insert(place, document);
        }
    }
    let keeper_lives = PidFile::read_living(paths, SELF).is_some();
    let statuses = plan.instances.iter().enumerate().map(|(place, instance)| {
        let pid_file = PidFile::read(paths, &instance.name);
        let is_ours = |told: &StatusDocument| is_of(instance, told, pid_file.as_ref(), keeper_lives);
        let document = documents.remove(&place).filter(is_ours);
        status(instance, document, pid_file.as_ref(), keeper_lives, paths)
    });
    Ok(statuses.collect())
}

/// Whether a document is what this control plane's own instance tells. Every control plane has an `etcd-0`, and once one is
/// stopped another may have its ports. While our `pilothouse` runs, they are ours.
pub(crate) fn is_of(
    instance: &Instance,
    document: &StatusDocument,
    pid_file: Option<&PidFile>,
    keeper_lives: bool,
) -> bool {
    let was_started = pid_file.is_some_and(|file| file.process.pid == document.supervisor_pid);
    document.name == instance.name && (keeper_lives || was_started)
}

fn status(
    instance: &Instance,
    document: Option<StatusDocument>,
    pid_file: Option<&PidFile>,
    keeper_lives: bool,
    paths: &StatePaths,
) -> InstanceStatus {
    let living = pid_file.filter(|file| file.is_living());
    let (state, reason) = match (living, keeper_lives) {
        (Some(_), _) => ("Unresponsive", "its health endpoints do not answer".to_owned()),
        (None, true) => ("Absent", between_two_lives(&instance.name, paths)),
        (None, false) => ("Absent", format!("pilothouse does not run; `{}` starts it", paths.command("up"))),
    };
    let known = InstanceStatus {
        supervisor_pid: living.map(|file| file.process.pid),
        supervisor_restarts: pid_file.map_or(0, |file| file.restarts),
        endpoint: Some(instance.health_url()),
        data_directory: instance.data_directory.clone(),
        ..InstanceStatus::new(&instance.name, instance.component, state, reason)
    };
    match document {
        Some(document) => known.told_by(document),
        None => known,
    }
}

fn between_two_lives(instance: &str, paths: &StatePaths) -> String {
    let said = log_files::tail(&paths.termination_message(instance), 0, 1);
    let said = if said.is_empty() { said } else { format!(" ({said})") };
    let logs = paths.command(&format!("logs {instance}"));
    format!("the supervisor does not run{said}; pilothouse starts it again, and `{logs}` tells more")
}

#[cfg(test)]
mod tests;
