//! What the cluster must look like after the steps so far. No I/O.
//!
//! The model follows only the operator's changes. It never asks Pilothouse what happened.

use std::collections::BTreeSet;

use pki_certificates::RotationTarget;

use crate::{Change, Values};

/// A kind of credential. The explorer gets one of each kind after every step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Credential {
    Token,
    AdminKubeconfig,
}

/// The last change of values, which a rollback undoes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Undo {
    pub(super) kind: UndoKind,
    /// The step before the change. A rollback returns to its configuration.
    step: usize,
    values: Values,
}

/// How a change of values is undone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UndoKind {
    /// The change was rejected at once, so there is nothing to do.
    Nothing,
    RollBack,
    /// The objects of the latest Helm revision are applied again.
    Sync,
}

/// Whether the control plane reports that a change cannot complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rejection {
    Never,
    Required,
}

#[derive(Debug, Default)]
pub(super) struct Model {
    /// The operator's values.
    pub(super) values: Values,
    pub(super) undo: Option<Undo>,
    has_forbidden_values: bool,
    /// For each finished step, the steps whose Secret existed at its end. Step 0 is the start.
    history: Vec<BTreeSet<usize>>,
    /// The steps whose Secret exists.
    secrets: BTreeSet<usize>,
    /// Tokens from before this step are signed with a retired key.
    first_valid_token: usize,
    /// Admin kubeconfigs from before this step are revoked or have a retired CA.
    first_valid_kubeconfig: usize,
}

impl Model {
    pub(super) fn new(values: Values) -> Self {
        Self { values, ..Self::default() }
    }

    /// Returns the number of the step in progress.
    pub(super) fn step(&self) -> usize {
        self.history.len()
    }

    /// Returns the step to whose configuration `change` has to return, if it is a rollback.
    pub(super) fn step_restored_by(&self, change: &Change) -> Option<usize> {
        match change {
            Change::RollBack => self.undo.as_ref().map(|undo| undo.step),
            _ => change.undoes_itself().then(|| self.step() - 1),
        }
    }

    /// Records a change that the control plane accepted.
    pub(super) fn apply(&mut self, change: &Change) {
        match change {
            Change::Set(values) => self.set(values, UndoKind::RollBack, false),
            Change::SetForbidden(values) => self.set(values, UndoKind::RollBack, true),
            Change::SyncForbidden(values) => self.set(values, UndoKind::Sync, true),
            Change::RollBack => {
                self.values = self.undo.take().expect("a rollback follows a change of values").values;
                self.has_forbidden_values = false;
            }
            Change::Rotate(RotationTarget::ServiceAccount) => self.first_valid_token = self.step(),
            Change::Rotate(RotationTarget::CertificateAuthorities) | Change::RevokeAdminKubeconfig => {
                self.first_valid_kubeconfig = self.step();
            }
            // A restore takes back data, but never a rotation or a revocation.
            Change::Restore { step } | Change::RestoreInPlace { step } => {
                self.secrets = self.history[*step].clone();
            }
            _ if change.undoes_itself() => self.undo = None,
            _ => {}
        }
    }

    /// Records a change of values that was rejected at once.
    pub(super) fn reject(&mut self) {
        self.set(&Values::new(), UndoKind::Nothing, false);
    }

    fn set(&mut self, values: &Values, kind: UndoKind, is_forbidden: bool) {
        self.undo = Some(Undo { kind, step: self.step() - 1, values: self.values.clone() });
        self.values.extend(values.clone());
        self.has_forbidden_values = is_forbidden;
    }

    /// Records the Secret and the credentials of the step in progress, and begins the next step.
    pub(super) fn finish_step(&mut self) {
        self.secrets.insert(self.step());
        self.history.push(self.secrets.clone());
    }

    pub(super) fn has_secret(&self, step: usize) -> bool {
        self.secrets.contains(&step)
    }

    pub(super) fn is_valid(&self, credential: Credential, step: usize) -> bool {
        match credential {
            Credential::Token => step >= self.first_valid_token,
            Credential::AdminKubeconfig => step >= self.first_valid_kubeconfig,
        }
    }

    pub(super) fn rejection(&self) -> Rejection {
        if self.has_forbidden_values { Rejection::Required } else { Rejection::Never }
    }

    /// Returns the values that the running processes use, which are not the forbidden ones.
    pub(super) fn applied_values(&self) -> &Values {
        self.undo.as_ref().filter(|_| self.has_forbidden_values).map_or(&self.values, |undo| &undo.values)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::explorer::{Event, Plan};
    use crate::{Place, values};

    fn after(changes: &[Change]) -> Model {
        let mut model = Model::default();
        model.finish_step();
        for change in changes {
            model.apply(change);
            model.finish_step();
        }
        model
    }

    #[test]
    fn a_restore_goes_back_and_forward_in_the_data_but_not_in_the_keys() {
        let rotate = Change::Rotate(RotationTarget::ServiceAccount);
        let model = after(&[rotate.clone(), Change::Restore { step: 0 }]);
        assert_eq!([0, 1, 2].map(|step| model.has_secret(step)), [true, false, true]);
        assert_eq!([0, 1, 2].map(|step| model.is_valid(Credential::Token, step)), [false, true, true]);
        let model = after(&[rotate, Change::Restore { step: 0 }, Change::Restore { step: 1 }]);
        assert_eq!([0, 1, 2, 3].map(|step| model.has_secret(step)), [true, true, false, true]);
    }

    #[test]
    fn forbidden_values_must_be_rejected_until_they_are_rolled_back() {
        let forbidden = Change::SetForbidden(values(json!({"nameOverride": "other"})));
        let model = after(std::slice::from_ref(&forbidden));
        assert_eq!((model.rejection(), model.applied_values().len()), (Rejection::Required, 0));
        let model = after(&[forbidden, Change::RollBack]);
        assert_eq!((model.rejection(), model.values.len()), (Rejection::Never, 0));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(40))]

        #[test]
        fn a_credential_never_becomes_valid_again(seed: u64) {
            let plan = Plan::generate(seed, Place::Hosted, 20);
            let mut model = after(&[]);
            let mut invalid = Vec::new();
            for step in &plan.steps {
                for timed in step {
                    if let Event::Change(change) = &timed.event {
                        model.apply(change);
                    }
                }
                prop_assert!(invalid.iter().all(|(credential, step)| !model.is_valid(*credential, *step)));
                for credential in [Credential::Token, Credential::AdminKubeconfig] {
                    prop_assert!(model.is_valid(credential, model.step()));
                    let steps = (0..model.step()).filter(|step| !model.is_valid(credential, *step));
                    invalid.extend(steps.map(|step| (credential, step)));
                }
                model.finish_step();
            }
        }
    }
}
