//! Restarts of the child for what it cannot reload: debounced, one replica at a time, who leads last, never one that cannot
//! be spared, never the last ready one of several. Refuses to restart anything itself: it asks the driver, and asks again if
//! the driver puts it off.

use std::time::Duration;

use base_wait::Progress;
use net_health::{HealthClient, RESTART_DETAIL, State, StatusBoard, StatusDocument};
use pki_certificates::{Change, turn_to_restart};
use supervisor_lifecycle::{RestartReason, Supervised};
use tokio::sync::mpsc;

use crate::Paths;
use crate::replicas::{Lookout, Others, Replicas, Trusted};
use crate::restart_turns::{RestartTurn, RestartTurns};
use crate::wanted_restart::Wanted;

/// How often the other replicas and our own child are looked at while a restart is wanted.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// A turn is given back after this time even if the child does not become ready again.
const TURN_LIMIT: Duration = Duration::from_secs(300);
/// So long a leader lets the others restart first. Four of five members need a minute or two.
const LEADER_LAST_LIMIT: Duration = Duration::from_secs(300);

/// Our own side of a wanted restart.
#[derive(Debug, Clone)]
struct Own {
    /// What the component says: etcd cannot be spared while the others are no quorum.
    spared: Result<(), String>,
    /// Whether the child serves.
    serves: bool,
    /// Whether it leads, and the others still have time to go first.
    yields: bool,
    /// Whether it does so without knowing that there are any: their head start lasts.
    yields_blindly: bool,
}

/// Whether a wanted restart may go ahead, or what it waits for. It has no deadline: what is old goes only when nobody has it
/// in use any more.
fn may_restart(own: Own, others: Others) -> Result<(), String> {
    own.spared.map_err(|why| format!("it cannot be spared: {why}"))?;
    // A child that serves nobody costs nothing by its restart, and may need it to serve again.
    if !own.serves {
        return Ok(());
    }
    match others {
        // Each time that leadership moves some requests may fail: once is enough.
        Others::SomeReady { behind: true } if own.yields => {
            Err("it leads, and another replica has not taken up the same yet".to_owned())
        }
        Others::None if own.yields_blindly => Err("it leads, and lets other replicas go first".to_owned()),
        Others::None | Others::SomeReady { .. } => Ok(()),
        Others::NoneReady => Err("no other replica is ready".to_owned()),
    }
}

/// Tells what a wanted restart waits for, until dropped.
#[derive(Debug)]
struct WaitTold<'a> {
    board: &'a StatusBoard,
    wanted: String,
}

impl<'a> WaitTold<'a> {
    fn new(board: &'a StatusBoard, wanted: &Wanted) -> Self {
        Self { board, wanted: wanted.described() }
    }

    fn tell(&self, why: &str) {
        self.board.detail(RESTART_DETAIL, &format!("to take up {}, waits: {why}", self.wanted));
    }
}

impl Progress for WaitTold<'_> {
    fn waiting(&self, awaits: &str, last_seen: Option<&str>) {
        // Before the first look nothing is known to be in the way.
        if let Some(seen) = last_seen {
            self.tell(&format!("{awaits}: {seen}"));
        }
    }
}

impl Drop for WaitTold<'_> {
    fn drop(&mut self) {
        self.board.detail(RESTART_DETAIL, "");
    }
}

/// What became of a restart that was asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// Another child runs, or will.
    Restarted,
    /// The child of before lives on.
    PutOff,
}

/// Follows a restart on our own status.
#[derive(Debug)]
struct Followed {
    /// The child that was to be replaced.
    before: Option<u32>,
    began: bool,
}

impl Followed {
    /// None while it goes on.
    fn seen(&mut self, document: &StatusDocument) -> Option<Outcome> {
        if document.pid != self.before {
            return document.ready.then_some(Outcome::Restarted);
        }
        self.began |= document.state == State::Restarting;
        let lives_on = self.began && matches!(document.state, State::Starting | State::Running);
        lives_on.then_some(Outcome::PutOff)
    }

    /// When it took too long.
    fn at_last(&self, document: &StatusDocument) -> Outcome {
        match self.before {
            Some(pid) if document.pid == Some(pid) => Outcome::PutOff,
            _ => Outcome::Restarted,
        }
    }
}

/// Turns changes into restarts of a component until dropped.
pub(crate) struct Restarter<'a, S> {
    pub(crate) component: &'a S,
    pub(crate) turns: RestartTurns,
    pub(crate) replicas: Replicas,
    pub(crate) paths: Paths,
    pub(crate) board: StatusBoard,
    pub(crate) health: HealthClient,
}

impl<S: Supervised> Restarter<'_, S> {
    pub(crate) async fn follow(
        mut self,
        mut changes: mpsc::Receiver<Change>,
        restarts: mpsc::Sender<RestartReason>,
    ) {
        while let Some(change) = changes.recv().await {
            let Some(mut wanted) = Wanted::by(&change) else { continue };
            let mut lookout = Lookout::new(self.replicas.clone(), self.health.clone());
            // A child that was started anew meanwhile, after a crash or for the change before, is not ended for what it has.
            while !self.is_taken_up(&wanted) {
                let board = self.board.clone();
                let told = WaitTold::new(&board, &wanted);
                self.until_allowed(&wanted, &mut lookout, &told).await;
                if self.is_taken_up(&wanted) {
                    break;
                }
                let turn = turn_to_restart(&mut self.turns, &told).await;
                drop(told);
                while let Ok(further) = changes.try_recv() {
                    wanted.add(&further);
                }
                if self.is_taken_up(&wanted) || self.allowed(&wanted, &mut lookout).await.is_err() {
                    // Whom we would wait for now may need the turn to become ready.
                    give_back(turn).await;
                    continue;
                }
                let mut followed = Followed { before: self.board.document().pid, began: false };
                let reason = format!("to take up {}", wanted.described());
                if restarts.send(RestartReason(reason)).await.is_err() {
                    return;
                }
                let outcome = self.outcome(&mut followed).await;
                give_back(turn).await;
                if outcome == Outcome::Restarted {
                    break;
                }
                tracing::info!("the restart was put off and is asked for again");
            }
        }
    }

    async fn outcome(&self, followed: &mut Followed) -> Outcome {
        let known = async {
            loop {
                if let Some(outcome) = followed.seen(&self.board.document()) {
                    return outcome;
                }
                tokio::time::sleep(LOOK_EVERY).await;
            }
        };
        if let Ok(outcome) = tokio::time::timeout(TURN_LIMIT, known).await {
            return outcome;
        }
        tracing::warn!(limit = ?TURN_LIMIT, "not ready again after a restart; other replicas may restart now");
        followed.at_last(&self.board.document())
    }

    fn is_taken_up(&self, wanted: &Wanted) -> bool {
        wanted.is_taken_up(&self.board.document(), &self.paths)
    }

    /// Or until it is needed no more.
    async fn until_allowed(&self, wanted: &Wanted, lookout: &mut Lookout, told: &WaitTold<'_>) {
        let mut last = String::new();
        while !self.is_taken_up(wanted) {
            match self.allowed(wanted, lookout).await {
                Ok(()) => return,
                Err(reason) if reason != last => {
                    told.tell(&reason);
                    tracing::info!(reason, "a restart is wanted and waits");
                    last = reason;
                }
                Err(_told_already) => {}
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    async fn allowed(&self, wanted: &Wanted, lookout: &mut Lookout) -> Result<(), String> {
        let document = self.board.document();
        let yields = document.leads() == Some(true) && wanted.since.elapsed() < LEADER_LAST_LIMIT;
        let expected = if yields { wanted.trusted(&self.paths) } else { Trusted::new() };
        let others = lookout.look(&expected).await;
        let yields_blindly = yields && wanted.since.elapsed() < self.component.head_start();
        let spared = self.component.can_be_spared().await;
        may_restart(Own { spared, serves: document.ready, yields, yields_blindly }, others)
    }
}

async fn give_back(turn: Option<RestartTurn>) {
    if let Some(turn) = turn {
        turn.give_back().await;
    }
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use base_fs::FileLock;
    use base_process::ChildEnding;
    use net_health::ReloadBehaviour;
    use pki_certificates::{Authority, Changed, FileTurns};
    use supervisor_lifecycle::{ChildCommand, Health, PrepareError};

    use super::*;

    /// A fake component that can always be spared.
    struct Spared;

    impl Supervised for Spared {
        async fn prepare(&self, _: &dyn Progress) -> Result<ChildCommand, PrepareError> {
            std::future::pending().await
        }

        async fn health(&self) -> Health {
            std::future::pending().await
        }

        async fn can_be_spared(&self) -> Result<(), String> {
            Ok(())
        }

        fn head_start(&self) -> Duration {
            Duration::from_secs(8)
        }

        async fn hold_back(&self, _: &dyn Progress) -> supervisor_lifecycle::HoldEnding {
            supervisor_lifecycle::HoldEnding::Terminate
        }

        async fn drain_is_senseless(&self) -> String {
            std::future::pending().await
        }

        async fn ended(&self, _: ChildEnding, _: bool) {}
    }

    const SERVES: Own = Own { spared: Ok(()), serves: true, yields: false, yields_blindly: false };
    const LEADS: Own = Own { yields: true, ..SERVES };
    const READY: Others = Others::SomeReady { behind: false };
    const BEHIND: Others = Others::SomeReady { behind: true };
    const BUNDLE: Change =
        Change { what: Changed::Bundle(Authority::Etcd), reload: ReloadBehaviour::NeedsRestart };

    /// One of two replicas; nobody listens where the other should be.
    fn restarter(root: &Path, lock_file: PathBuf, board: &StatusBoard) -> Restarter<'static, Spared> {
        Restarter {
            component: &Spared,
            turns: RestartTurns::File(FileTurns::new(lock_file)),
            replicas: Replicas::Listed(vec!["http://127.0.0.1:1".to_owned()]),
            paths: Paths::new(root.to_owned()),
            board: board.clone(),
            health: HealthClient::new(Duration::from_secs(1)).unwrap(),
        }
    }

    #[test]
    fn the_last_ready_replica_stays_unless_it_is_the_only_one() {
        assert!(may_restart(SERVES, Others::NoneReady).is_err());
        assert!(may_restart(SERVES, READY).is_ok());
        assert!(may_restart(SERVES, Others::None).is_ok());
    }

    #[test]
    fn who_serves_nobody_waits_for_nobody() {
        let own = || Own { serves: false, ..LEADS };
        assert!(may_restart(own(), Others::NoneReady).is_ok());
        assert!(may_restart(own(), BEHIND).is_ok());
    }

    #[test]
    fn one_ready_replica_is_not_enough_for_who_cannot_be_spared() {
        let own = Own { spared: Err("1 of the 2 members needed would remain".into()), ..SERVES };
        let why = may_restart(own, READY).unwrap_err();
        assert_eq!(why, "it cannot be spared: 1 of the 2 members needed would remain");
    }

    #[test]
    fn a_restart_that_was_put_off_is_told_from_one_that_has_not_begun() {
        let board = StatusBoard::new("etcd-0", base_names::Component::Etcd, "1");
        let is = |state, pid, ready: bool| {
            board.enter(state, "test");
            board.child(pid);
            board.readiness(if ready { Ok(()) } else { Err("no".into()) });
            board.document()
        };
        let mut followed = Followed { before: Some(1), began: false };
        assert_eq!(followed.seen(&is(State::Running, Some(1), true)), None, "not taken up yet");
        assert_eq!(followed.seen(&is(State::Restarting, Some(1), true)), None, "held back");
        assert_eq!(followed.seen(&is(State::Running, Some(1), true)), Some(Outcome::PutOff));
        assert_eq!(followed.at_last(&is(State::Restarting, Some(1), true)), Outcome::PutOff);

        let mut followed = Followed { before: Some(1), began: false };
        assert_eq!(followed.seen(&is(State::Restarting, None, false)), None);
        assert_eq!(followed.seen(&is(State::Starting, Some(2), false)), None);
        assert_eq!(followed.at_last(&is(State::Starting, Some(2), false)), Outcome::Restarted);
        assert_eq!(followed.seen(&is(State::Running, Some(2), true)), Some(Outcome::Restarted));

        let mut nobody = Followed { before: None, began: false };
        assert_eq!(nobody.seen(&is(State::Waiting, None, false)), None);
        assert_eq!(nobody.at_last(&is(State::Waiting, None, false)), Outcome::Restarted);
    }

    #[test]
    fn the_leader_goes_last() {
        assert!(may_restart(LEADS, BEHIND).is_err());
        assert!(may_restart(LEADS, READY).is_ok());
        assert!(may_restart(SERVES, BEHIND).is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_knows_no_others_gives_them_a_head_start() {
        net_tls::install_provider();
        let directory = tempfile::tempdir().unwrap();
        let board = StatusBoard::new("scheduler-0", base_names::Component::KubeScheduler, "1");
        let restarter = restarter(directory.path(), directory.path().join("turn"), &board);
        let mut lookout = Lookout::new(Replicas::Listed(Vec::new()), restarter.health.clone());
        let wanted = Wanted::by(&BUNDLE).unwrap();
        for (later, leads, may) in
            [(0, "false", true), (0, "true", false), (7, "true", false), (1, "true", true)]
        {
            tokio::time::advance(Duration::from_secs(later)).await;
            board.readiness(Ok(()));
            board.detail("leader", leads);
            assert_eq!(
                restarter.allowed(&wanted, &mut lookout).await.is_ok(),
                may,
                "{:?}",
                wanted.since.elapsed()
            );
        }
    }

    #[tokio::test]
    async fn what_a_wanted_restart_waits_for_is_told_until_it_is_asked_for() {
        net_tls::install_provider();
        let directory = tempfile::tempdir().unwrap();
        let lock_file = directory.path().join("turn");
        let board = StatusBoard::new("etcd-0", base_names::Component::Etcd, "1");
        board.child(Some(1));
        let restarter = restarter(directory.path(), lock_file.clone(), &board);
        let (to_tell, changed) = mpsc::channel(1);
        let (restarts, mut asked) = mpsc::channel::<RestartReason>(1);
        let told = async |readiness: Result<(), String>, wanted: &str| {
            let told = async {
                while board.document().details.get(RESTART_DETAIL).map(String::as_str) != Some(wanted) {
                    board.readiness(readiness.clone());
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            };
            let limit = Duration::from_secs(10);
            tokio::time::timeout(limit, told).await.unwrap_or_else(|_| panic!("{:?}", board.document()));
        };
        let test = async {
            let turn = FileLock::acquire(&lock_file).unwrap();
            to_tell.send(BUNDLE).await.unwrap();
            told(Ok(()), "to take up the trust bundle etcd.crt, waits: no other replica is ready").await;
            // It serves nobody any more, so a restart costs nothing.
            let turn_waits = format!(
                "to take up the trust bundle etcd.crt, waits: the turn to restart, {}: process {} is restarting its child",
                lock_file.display(),
                std::process::id()
            );
            told(Err("test".to_owned()), &turn_waits).await;
            drop(turn);
            let restart = asked.recv().await.unwrap();
            assert_eq!(restart.0, "to take up the trust bundle etcd.crt");
            assert!(!board.document().details.contains_key(RESTART_DETAIL), "{:?}", board.document());
        };
        tokio::select! {
            () = restarter.follow(changed, restarts) => panic!("it ended"),
            () = test => {}
        }
    }

    #[tokio::test]
    async fn what_the_next_child_takes_up_anyhow_takes_no_turn_and_asks_for_nothing() {
        net_tls::install_provider();
        let directory = tempfile::tempdir().unwrap();
        let lock_file = directory.path().join("turn");
        let board = StatusBoard::new("etcd-0", base_names::Component::Etcd, "1");
        let restarter = restarter(directory.path(), lock_file.clone(), &board);
        let (to_tell, changed) = mpsc::channel(1);
        let (restarts, mut asked) = mpsc::channel(1);
        let all_taken = async {
            // More than find room while a restart is followed.
            for _ in 0..5 {
                to_tell.send(BUNDLE).await.unwrap();
            }
        };
        tokio::select! {
            () = restarter.follow(changed, restarts) => panic!("it ended"),
            taken = tokio::time::timeout(Duration::from_secs(10), all_taken) => taken.unwrap(),
        }
        assert!(asked.try_recv().is_err() && !lock_file.exists());
    }
}
