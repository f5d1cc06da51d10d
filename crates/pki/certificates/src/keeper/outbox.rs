//! Changes on their way to whoever acts on them.
//! Refuses to hold the keeper up, and to lose a restart.

use net_health::ReloadBehaviour;
use tokio::sync::mpsc;

use super::{Change, Changed};

/// Changes on their way to whoever acts on them.
pub(super) struct Outbox {
    changes: mpsc::Sender<Change>,
    waiting: Vec<Change>,
}

impl Outbox {
    pub(super) fn new(changes: mpsc::Sender<Change>) -> Self {
        Self { changes, waiting: Vec::new() }
    }

    pub(super) fn put(&mut self, what: Changed, reload: ReloadBehaviour) {
        let mut change = Change { what, reload };
        if let Some(position) = self.waiting.iter().position(|waiting| waiting.what == what) {
            // The child still has the older file: a restart for that is due.
            let earlier = self.waiting.remove(position);
            if earlier.reload == ReloadBehaviour::NeedsRestart {
                change.reload = earlier.reload;
            }
        }
        self.waiting.push(change);
        self.deliver();
    }

    pub(super) fn deliver(&mut self) {
        // A closed channel means that the supervisor is ending.
        self.waiting.retain(|change| {
            matches!(self.changes.try_send(change.clone()), Err(mpsc::error::TrySendError::Full(_)))
                && change.reload == ReloadBehaviour::NeedsRestart
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Authority, Profile};

    #[test]
    fn a_full_channel_loses_no_restart() {
        let (changes, mut receiver) = mpsc::channel(1);
        let mut outbox = Outbox::new(changes);
        outbox.put(Changed::Leaf(Profile::EtcdServer), ReloadBehaviour::Reloads);
        outbox.put(Changed::Leaf(Profile::EtcdPeer), ReloadBehaviour::Reloads);
        outbox.put(Changed::Bundle(Authority::Etcd), ReloadBehaviour::NeedsRestart);
        outbox.put(Changed::Bundle(Authority::Etcd), ReloadBehaviour::NeedsRestart);
        assert_eq!(receiver.try_recv().unwrap().what, Changed::Leaf(Profile::EtcdServer));
        outbox.deliver();
        assert_eq!(receiver.try_recv().unwrap().what, Changed::Bundle(Authority::Etcd));
        outbox.deliver();
        assert!(receiver.try_recv().is_err());

        // A leaf of the next CA, then one more: the child still holds what the old one has signed.
        let leaf = Changed::Leaf(Profile::SchedulerClient);
        outbox.put(Changed::Leaf(Profile::EtcdServer), ReloadBehaviour::Reloads);
        outbox.put(leaf, ReloadBehaviour::NeedsRestart);
        outbox.put(leaf, ReloadBehaviour::ReloadsLate);
        assert_eq!(receiver.try_recv().unwrap().what, Changed::Leaf(Profile::EtcdServer));
        outbox.deliver();
        let restart = receiver.try_recv().unwrap();
        assert_eq!((restart.what, restart.reload), (leaf, ReloadBehaviour::NeedsRestart));
    }
}
