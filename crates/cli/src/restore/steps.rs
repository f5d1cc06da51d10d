//! Orders the steps with which a restore in place switches to the restored data. No I/O.
//!
//! A step that fails may still have had its effect, because a response can get lost. Every path therefore
//! leads through [`Step::Confirm`], which learns the result from the cluster record.

/// Whether the last write is stored before the switch. Restoring that write undoes the restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Undo {
    /// The restore is aborted if the write cannot be stored.
    Required,
    /// The operator has accepted the loss, so the restore continues after a failed attempt.
    IfPossible,
    /// No attempt is made, because it would only prolong the outage.
    Impossible,
}

impl Undo {
    /// Decides on the undo for an etcd that serves. `backup_works` says whether the backup has just stored
    /// etcd's current revision. Returns `None` if the restore needs `--discard-data`.
    pub(super) fn decide(backup_works: bool, discard_data: bool) -> Option<Self> {
        match (backup_works, discard_data) {
            (true, false) => Some(Self::Required),
            (true, true) => Some(Self::IfPossible),
            (false, true) => Some(Self::Impossible),
            (false, false) => None,
        }
    }
}

/// An action of the command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Keep new API servers from starting.
    Fence,
    /// Stop the running API servers, and restart the controllers.
    StopApiServers,
    /// Store etcd's last revision, and note it in the fence.
    StoreLastWrite,
    /// Do the last work that can abort the restore. No client can write at this point.
    PrepareCommit,
    /// Let the member with the restored data switch the cluster record.
    Commit,
    /// Make the members follow the cluster record, until only one etcd cluster can serve.
    Confirm,
    /// Let the API servers start.
    Unfence { has_switched: bool },
}

impl Step {
    /// The first step of a new restore.
    pub(super) const FIRST: Self = Self::Fence;
    /// The first step of a command that finds the fence of an interrupted restore. It cannot commit,
    /// because the member has deleted its copy when the connection ended.
    pub(super) const AFTER_INTERRUPTION: Self = Self::Confirm;
}

/// The result of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Done,
    /// The result of [`Step::Confirm`].
    Confirmed {
        has_switched: bool,
    },
    Failed,
}

/// What follows a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    Step(Step),
    /// The API servers start, on the restored data or on the old data.
    Finished {
        has_switched: bool,
    },
    /// The API servers stay stopped until another command continues.
    StillFenced,
}

/// Decides what follows the step `last`.
pub(super) fn next_step(last: Step, outcome: Outcome, undo: Undo) -> Next {
    Next::Step(match (last, outcome) {
        (Step::Fence, Outcome::Done) => Step::StopApiServers,
        (Step::StopApiServers, Outcome::Done) if undo != Undo::Impossible => Step::StoreLastWrite,
        (Step::StopApiServers | Step::StoreLastWrite, Outcome::Done) => Step::PrepareCommit,
        (Step::StoreLastWrite, Outcome::Failed) if undo == Undo::IfPossible => Step::PrepareCommit,
        (Step::PrepareCommit, Outcome::Done) => Step::Commit,
        // A commit, or a failure up to it. Only the cluster record knows which data is in use.
        (
            Step::Fence | Step::StopApiServers | Step::StoreLastWrite | Step::PrepareCommit | Step::Commit,
            _,
        ) => Step::Confirm,
        (Step::Confirm, Outcome::Confirmed { has_switched }) => Step::Unfence { has_switched },
        (Step::Unfence { has_switched }, Outcome::Done) => return Next::Finished { has_switched },
        (Step::Confirm | Step::Unfence { .. }, _) => return Next::StillFenced,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The length of the longest path.
    const STEPS: usize = 7;

    #[derive(Debug, Clone, Copy, PartialEq)]
    enum Fault {
        RequestLost,
        ResponseLost,
    }

    #[derive(Debug, Default, PartialEq)]
    enum Etcd {
        #[default]
        Old,
        /// The record has switched, but the other members still serve the old data.
        Both,
        Restored,
    }

    /// A control plane whose clients write whenever they can.
    #[derive(Debug, Default)]
    struct Model {
        is_fenced: bool,
        is_api_stopped: bool,
        etcd: Etcd,
        revision: u32,
        stored: Option<u32>,
    }

    impl Model {
        fn apply(&mut self, step: Step, undo: Undo) -> Outcome {
            match step {
                Step::Fence => self.is_fenced = true,
                Step::StopApiServers => self.is_api_stopped = true,
                Step::StoreLastWrite => self.stored = Some(self.revision),
                Step::PrepareCommit => assert!(self.is_api_stopped),
                Step::Commit => {
                    assert!(undo != Undo::Required || self.stored == Some(self.revision), "a write is lost");
                    assert_eq!(std::mem::replace(&mut self.etcd, Etcd::Both), Etcd::Old);
                }
                Step::Confirm => {
                    let has_switched = self.etcd != Etcd::Old;
                    if has_switched {
                        self.etcd = Etcd::Restored;
                    }
                    return Outcome::Confirmed { has_switched };
                }
                Step::Unfence { .. } => self.is_fenced = false,
            }
            Outcome::Done
        }

        /// Runs a command that takes one step for each entry of `faults`, and is then killed.
        fn run(&mut self, first: Step, undo: Undo, faults: &[Option<Fault>]) -> Next {
            let mut next = Next::Step(first);
            for fault in faults {
                let Next::Step(step) = next else { break };
                let response = (*fault != Some(Fault::RequestLost)).then(|| self.apply(step, undo));
                next = next_step(step, response.filter(|_| fault.is_none()).unwrap_or(Outcome::Failed), undo);

                self.is_api_stopped &= self.is_fenced;
                if !self.is_api_stopped {
                    assert_ne!(self.etcd, Etcd::Both, "the API runs while two clusters serve");
                    self.revision += 1;
                }
            }

            if let Next::Finished { has_switched } = next {
                assert!(!self.is_fenced);
                assert_eq!(has_switched, self.etcd == Etcd::Restored, "the command reports a wrong result");
            }
            next
        }
    }

    fn faults() -> impl Strategy<Value = Vec<Option<Fault>>> {
        let fault = prop::sample::select(vec![Fault::RequestLost, Fault::ResponseLost]);
        prop::collection::vec(prop::option::weighted(0.2, fault), STEPS)
    }

    #[test]
    fn a_backup_that_fails_during_the_outage_aborts_the_restore_only_without_consent() {
        let mut faults = [None; STEPS];
        faults[2] = Some(Fault::RequestLost);
        for discard_data in [false, true] {
            let undo = Undo::decide(true, discard_data).unwrap();
            assert_eq!(
                Model::default().run(Step::FIRST, undo, &faults),
                Next::Finished { has_switched: discard_data }
            );
        }
    }

    proptest! {
        #[test]
        fn a_restore_can_be_interrupted_after_each_step(
            undo in prop::sample::select(vec![Undo::Required, Undo::IfPossible, Undo::Impossible]),
            first_run in faults(),
            second_run in faults(),
            second_length in 0..=2_usize,
        ) {
            for length in 0..=STEPS {
                let mut model = Model::default();
                model.run(Step::FIRST, undo, &first_run[..length]);
                for run in [&second_run[..second_length], &[None; STEPS][..]] {
                    if model.is_fenced {
                        model.run(Step::AFTER_INTERRUPTION, undo, run);
                    }
                }

                prop_assert!(!model.is_api_stopped);
                if model.etcd == Etcd::Old {
                    model.run(Step::FIRST, undo, &[None; STEPS]);
                }
                prop_assert_eq!((model.etcd, model.is_api_stopped), (Etcd::Restored, false));
            }
        }
    }
}
