//! `pilothouse restore --only-namespace`: adds the missing objects of one namespace to the running cluster
//! (`docs/design/backup.md#one-namespace`).
//!
//! `survey` compares the backup with the cluster, `order` sorts the writes, and `plan` turns them into
//! transactions. This module carries them out through an etcd member.

mod databases;
mod hold_back;
mod object;
mod order;
mod plan;
mod report;
mod survey;
#[cfg(test)]
mod tests;

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use base_names::Component;
use base_telemetry::print_stderr;
use etcd_api::in_place::Source;
use tokio::time::Instant;

use self::databases::Databases;
use self::plan::Plan;
use self::survey::Survey;
use super::copy::{self, check_keys};
use super::encryption::Encryption;
use super::instances::{Connection, Instances};
use super::members::{SyncedMembers, connect_backup, sync_members};
use super::prepare::OPTIONAL_FLUSH_TIMEOUT;
use super::request::RestoreRequest;
use super::{UNCHANGED, rules};
use crate::commands::Target;

/// Its garbage collector remembers deleted owners by their UIDs, and would delete what they own again.
const GARBAGE_COLLECTOR: [Component; 1] = [Component::KubeControllerManager];
/// How long a check of the keys is valid. A rotation takes longer to retire the key that encrypts.
const KEY_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How often a plan may turn out to be outdated before it has created anything.
const ATTEMPTS: usize = 5;

/// Runs the command. `print` writes a result to stdout.
pub(crate) async fn restore_namespace(
    target: &Target,
    request: &RestoreRequest,
    namespace: &str,
    print: impl Fn(&str),
) -> Result<()> {
    let instances = Instances::open(target).await?;
    let mut restore =
        Box::pin(Restore::open(&instances, target, request, namespace)).await.context(UNCHANGED)?;
    let plan = Box::pin(restore.plan()).await.context(UNCHANGED)?;
    print(&format!("Target: {}\n\n{}", restore.description, report::preview(&plan)));

    if !request.confirmed {
        print(if plan.has_writes() {
            "Nothing was changed. Add --yes to create the missing objects."
        } else {
            "There is nothing to create."
        });
        return Ok(());
    }

    let (created, lost) = Box::pin(restore.carry_out(&instances, plan, &print))
        .await
        .context("the restore is incomplete, and continues if you run the command again")?;
    print(&format!("Objects created: {created}."));
    ensure!(
        lost == 0,
        "{lost} of the objects in {namespace} cannot come back; remove their causes, and run the command again"
    );
    print(&format!("Restored the namespace {namespace}."));
    Ok(())
}

/// A restore whose copy is built.
struct Restore<'a> {
    namespace: &'a str,
    backup: Connection,
    databases: Databases,
    encryption: Encryption,
    /// The time, the revision and the timeline.
    description: String,
    /// Identifies the keys in `encryption`.
    keys_id: String,
    next_key_check: Instant,
}

impl<'a> Restore<'a> {
    async fn open(
        instances: &Instances<'_>,
        target: &Target,
        request: &RestoreRequest,
        namespace: &'a str,
    ) -> Result<Self> {
        let identity = backup::restore::read_identity(&request.identity_file)?;
        ensure!(
            instances.fence().await?.is_none(),
            "a move or another restore has stopped the API servers; `{}` has the remedy",
            target.command("status")
        );
        instances.check_replaceable(&GARBAGE_COLLECTOR).await?;

        let mut backup = connect_backup(instances).await?;
        let SyncedMembers { builder, states } = sync_members(instances).await?;
        ensure!(
            rules::serves(&states),
            "etcd has no quorum; repair it as `{}` suggests",
            target.command("status")
        );
        let keys = copy::open_keys(&mut backup, identity).await?;

        // This makes the last seconds available as a target. Earlier states do not need it.
        let _may_fail = backup.flush(OPTIONAL_FLUSH_TIMEOUT).await?;
        let copy = Box::pin(copy::build(instances, target, request, &mut backup, &builder, &keys)).await?;

        Ok(Self {
            namespace,
            backup,
            databases: Databases::new(copy.member, copy.encryption.etcd_prefix()),
            encryption: copy.encryption,
            description: copy.description,
            keys_id: keys.id,
            next_key_check: Instant::now(),
        })
    }

    /// Compares the namespace in the copy with the running cluster.
    async fn plan(&mut self) -> Result<Plan> {
        let Self { namespace, databases, encryption, .. } = self;
        let key = encryption.key_space().key(&format!("namespaces/{namespace}"));
        let then = databases.get(Source::Restored, key.as_bytes()).await?;
        let now = databases.get(Source::Current, key.as_bytes()).await?;
        let mut survey = Survey::new(encryption, namespace, &then, &now)?;

        databases.scan(Source::Restored, Some(namespace), |entry| survey.add_restored(&entry)).await?;
        databases.scan(Source::Current, Some(namespace), |entry| survey.add_current(&entry)).await?;
        if survey.has_unknown_owners() {
            databases.scan(Source::Current, None, |entry| survey.add_current(&entry)).await?;
        }

        let definitions = survey.definitions_of_opaque_objects();
        databases
            .look_up(Source::Restored, definitions, |entry| survey.add_restored_definition(&entry))
            .await?;
        let dependencies = survey.dependencies();
        databases.look_up(Source::Current, dependencies, |entry| survey.add_dependency(&entry)).await?;

        let plan = survey.finish()?;
        plan.check_room(databases.room().await?)?;
        Ok(plan)
    }

    /// Carries out `plan`, and plans again whenever the cluster has changed under it. Returns the number of
    /// created objects, and the number of those that cannot come back.
    async fn carry_out(
        &mut self,
        instances: &Instances<'_>,
        mut plan: Plan,
        print: impl Fn(&str),
    ) -> Result<(usize, usize)> {
        let mut has_restarted = false;
        let mut created = 0;
        let mut futile_attempts = 0;
        loop {
            if plan.creates_owners && !has_restarted {
                print_stderr("Restarting kube-controller-manager, which remembers the deleted objects.");
                instances.restart(&GARBAGE_COLLECTOR).await?;
                has_restarted = true;
            }

            let written = Box::pin(self.write(&mut plan)).await?;
            created += written;
            if !plan.has_writes() {
                return Ok((created, plan.lost()));
            }

            futile_attempts += usize::from(written == 0);
            if futile_attempts == ATTEMPTS {
                bail!("another client keeps creating or changing the same objects; stop that client first");
            }

            let named = report::obstacles(&plan);
            plan = Box::pin(self.plan()).await?;
            let obstacles = report::obstacles(&plan);
            if obstacles != named && !obstacles.is_empty() {
                print(&format!("The cluster has changed meanwhile.\n{obstacles}"));
            }
        }
    }

    /// Writes until `plan` is done or outdated. Returns the number of created objects.
    async fn write(&mut self, plan: &mut Plan) -> Result<usize> {
        if plan.has_writes() {
            print_stderr("Creating the missing objects.");
        }

        let mut created = 0;
        while let Some(keys) = plan.next_keys() {
            let mut values = Vec::new();
            self.databases.look_up(Source::Restored, keys, |entry| values.push(entry)).await?;
            let transaction = plan.next_transaction(values, &self.encryption, rand::random)?;

            if Instant::now() >= self.next_key_check {
                self.next_key_check = Instant::now() + KEY_CHECK_INTERVAL;
                check_keys(&mut self.backup, &self.keys_id).await?;
            }
            let Some(revision) = self.databases.write(transaction).await? else { break };
            created += plan.advance(revision);
        }
        Ok(created)
    }
}
