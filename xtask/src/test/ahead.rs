//! What later steps of a run have to compile is compiled from its start on, with the processor time that earlier ones leave.
//! Refuses to decide anything: each step still makes what it needs, waits for this where it is under way, and says what is wrong.

use std::env;
use std::process::{Child, Stdio};

use anyhow::{Context, Result};

use super::steps::{self, CHART, COMPONENTS, LINT, ON_NODES, Run, Step};
use crate::components::{self, Release, Tools};
use crate::{program, scratch};

type Work = fn(&Release) -> Result<()>;

/// By the name of the step that it is for.
const WORK: [(&str, Work); 4] = [
    (COMPONENTS, |release| components::ensure(release).map(drop)),
    (CHART, |_| components::ensure_tools(Tools::Chart).map(drop)),
    (LINT, |_| steps::lint()),
    (ON_NODES, |_| {
        components::ensure_tools(Tools::Node).and_then(|_| components::ensure_servers_before()).map(drop)
    }),
];

/// The process that does it. It ends when this is dropped, and its compilers with the run's directory: a step that fails waits for none.
pub(super) struct Ahead(Child);

impl Ahead {
    /// Nothing, where no step but the first has such work.
    pub(super) fn begin(run: &Run<'_>, chosen: &[Step]) -> Result<Option<Self>> {
        let later: Vec<_> = work_for(chosen.get(1..).unwrap_or_default()).collect();
        if later.is_empty() {
            return Ok(None);
        }
        let mut command = program::program("chrt");
        command.args(["--idle", "0"]).arg(env::current_exe().context("cannot tell where xtask is")?);
        command.args(["test", "--ahead", "--kubernetes", &run.release.kubernetes_version]);
        command.args(later.iter().map(|(name, _)| format!("--step={name}")));
        command.env(scratch::VARIABLE, run.scratch).stdin(Stdio::null());
        let child = command.spawn().with_context(|| format!("cannot start `{}`", program::line(&command)))?;
        Ok(Some(Self(child)))
    }
}

impl Drop for Ahead {
    fn drop(&mut self) {
        let _ended_before = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// What that process does.
pub(super) fn work(release: &Release, steps: &[Step]) -> Result<()> {
    work_for(steps).try_for_each(|(name, work)| {
        work(release).with_context(|| format!("ahead of the step {name}, which will try it itself"))
    })
}

/// What these steps need, each by its name.
pub(super) fn work_for(steps: &[Step]) -> impl Iterator<Item = (&'static str, Work)> {
    steps.iter().filter_map(|step| WORK.into_iter().find(|(name, _)| *name == step.name))
}

#[cfg(test)]
mod tests {
    use super::super::chosen;
    use super::*;

    #[test]
    fn only_what_chosen_steps_need_is_made_and_in_their_order() {
        let made_for = |names: &[&str]| -> Vec<_> {
            let names: Vec<_> = names.iter().map(ToString::to_string).collect();
            work_for(&chosen(&names)).map(|(name, _)| name).collect()
        };
        assert_eq!(made_for(&[]), ["components", "chart", "lint", "hosted"]);
        assert_eq!(made_for(&["hosted", "unit", "lint"]), ["lint", "hosted"]);
    }
}
