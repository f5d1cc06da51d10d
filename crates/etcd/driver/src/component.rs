//! One etcd member as the supervision driver sees it.
//! Refuses to start etcd in any way that the planner did not choose, but once more on its data before it leaves.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use base_fs::FileLock;
use base_wait::{Backoff, Progress, Silent};
use etcd_planner::recovery::RecoveryStep;
use etcd_planner::{
    Departure, EtcdError, PeerAtDeparture, Record, SelfAtDeparture, Step, can_be_spared, departure,
    next_step, restart_limit,
};
use net_health::HealthClient;
use pki_certificates::{Authority, Profile};
use supervisor_flags::{EtcdVersion, etcd};
use supervisor_lifecycle::{ChildCommand, ChildEnding, Health, HoldEnding, PrepareError, Supervised};
use supervisor_probes::preflight::{UpstreamBinary, wait_for_port};
use supervisor_runtime::{Context, RuntimeError};
use tokio::time::{Instant, timeout};

use crate::act::{Start, StepError, needs_space};
use crate::addresses::Addresses;
use crate::beside::{Member, Seen, Tasks, now};
use crate::crash_note::is_crash;
use crate::members::{Look, Members};
use crate::own_member::OwnMember;
use crate::peers::{DELETED_DETAIL, Peers};
use crate::recovery::{Recovery, Turn};
use crate::volume::VolumeFiles;
use crate::waiting::Waiting;
use crate::{EtcdConfiguration, version, volume_lock};

/// A read that takes longer is no service; the driver gives a look 1.4 s in all.
const READ_LIMIT: Duration = Duration::from_millis(1100);
/// A healthy member answers a read within this time; only after it /livez is asked as well.
const USUAL_READ: Duration = Duration::from_millis(250);
/// A peer's supervisor answers from memory.
const PEER_HEALTH_LIMIT: Duration = Duration::from_millis(700);
/// The member's own list; it is on the same machine.
const VOTERS_LIMIT: Duration = Duration::from_millis(700);
const CONFIRM_LIMIT: Duration = Duration::from_secs(3);
/// So long a leader looks whether the others are asked to stop as well before it begins to hand leadership to them.
const OTHERS_FOLLOW: Duration = Duration::from_millis(250);
/// What a leader gains by going last is 7 s; followers without clients are gone within 1 s.
const OTHERS_FIRST_LIMIT: Duration = Duration::from_secs(5);
/// While a stop is held back; whoever scales or uninstalls is noticed so soon.
const LOOK_AT_MEMBERS_EVERY: Duration = Duration::from_secs(2);
const REWRITES: &str = "it is being defragmented, and answers when that is done";

/// One member and its supervision.
pub struct EtcdMember {
    context: Context,
    addresses: Addresses,
    binary: UpstreamBinary,
    member: Rc<Member>,
    tasks: Tasks,
    volume_lock: RefCell<Option<FileLock>>,
}

impl EtcdMember {
    /// A member that is not running yet. Must be used in a `LocalSet`: it cares for the others in the background.
    pub fn new(configuration: EtcdConfiguration, context: Context) -> Result<Self, RuntimeError> {
        let members = Rc::new(Members::new(configuration.members.clone(), &context.instance)?);
        let addresses = Addresses::of(members.me(), &configuration)?;
        let files = context.paths.leaf(Profile::EtcdMemberClient, Authority::Etcd);
        let peer_files = context.paths.leaf(Profile::EtcdPeer, Authority::EtcdPeer);
        let health = HealthClient::new(PEER_HEALTH_LIMIT)?;
        let member = Member {
            instance: context.instance.clone(),
            board: context.board.clone(),
            files: VolumeFiles::new(configuration.data_directory.clone()),
            record: configuration.cluster_record.clone(),
            last_record: RefCell::new(None),
            own: OwnMember::new(addresses, files.clone(), peer_files),
            peers: Peers::new(Rc::clone(&members), files, health),
            members,
            rejoin_lock: RefCell::new(None),
            crashes: std::cell::Cell::default(),
            last_restart: std::cell::Cell::default(),
            held_since: std::cell::Cell::new(Instant::now()),
            seen: Seen::default(),
            recovery: Recovery::new(context.replacement.clone(), context.child.program.clone()),
            configuration,
        };
        Ok(Self {
            binary: UpstreamBinary::new(context.child.program.clone()),
            addresses,
            member: Rc::new(member),
            tasks: Tasks::default(),
            volume_lock: RefCell::new(None),
            context,
        })
    }

    /// Looks, plans and acts until the plan is to start.
    async fn until_start(&self, progress: &dyn Progress) -> Result<Start, PrepareError> {
        let mut waiting = Waiting::new(progress);
        loop {
            match Box::pin(self.one_step()).await {
                Ok(Outcome::Start(start)) => return Ok(start),
                Ok(Outcome::Done(step)) => {
                    tracing::info!(?step, "took a step towards the cluster");
                    waiting.went_on();
                }
                Ok(Outcome::Recovering(step)) => {
                    tracing::warn!(?step, "took a step of a recovery");
                    waiting.went_on();
                }
                Ok(Outcome::Wait { awaits, seen }) => waiting.pause(&awaits, &seen).await,
                Ok(Outcome::Refuse { what, remedy }) => {
                    return Err(PrepareError { what, remedy, source: None });
                }
                Err(error) => {
                    waiting
                        .pause("the next step towards the cluster", &base_telemetry::error_chain(&error))
                        .await;
                }
            }
        }
    }

    async fn one_step(&self) -> Result<Outcome, StepError> {
        // Trouble with it is left to etcd, which meets it too.
        let _left = self.member.files.with(VolumeFiles::clear_halves).await;
        if let Some(wait) = self.look_at_members().await? {
            return Ok(wait);
        }
        match Box::pin(self.member.recovery_turn()).await? {
            Turn::Nothing => {}
            Turn::Took(step) => return Ok(Outcome::Recovering(step)),
            Turn::Wait(seen) => {
                let awaits =
                    "a readable cluster record, which tells whether a recovery took place".to_owned();
                return Ok(Outcome::Wait { awaits, seen });
            }
        }
        let mut seen = self.member.observe().await?;
        let mut step = next_step(&seen);
        if step == Step::RewriteRecord {
            let Err(error) = Box::pin(self.member.act(&step, &seen)).await else {
                return Ok(Outcome::Done(step));
            };
            // Nobody with data waits for the record. It is written as soon as that can be done, by the task beside the child.
            let error = base_telemetry::error_chain(&error);
            tracing::warn!(
                error,
                "the cluster record is gone and cannot be written anew; going on without it"
            );
            seen.record = Record::Unreadable(error);
            step = next_step(&seen);
        }
        if step == Step::AskPeers {
            seen.live = Some(self.member.peers.live_view().await);
            step = next_step(&seen);
        }
        match step {
            Step::Wait { awaits, seen } => Ok(Outcome::Wait { awaits, seen }),
            Step::Refuse { what, remedy } => Ok(Outcome::Refuse { what, remedy }),
            step => {
                if step == Step::TakeRejoinLock {
                    self.member.make_room().await?;
                }
                if needs_space(&step, seen.volume.data, seen.crashes.count > 0)
                    && let Some(lack) = self.member.files.with(VolumeFiles::lack_of_space).await?
                {
                    if seen.rejoin_lock.is_some() {
                        // Others may wait for it, and space may never come. Without an answer it ends by itself.
                        let _unanswered = Box::pin(self.member.act(&Step::ReleaseRejoinLock, &seen)).await;
                    }
                    return Ok(Outcome::Wait { awaits: "space on the data volume".to_owned(), seen: lack });
                }
                if let Some(start) = self.member.start(&step)? {
                    if matches!(step, Step::StartJoining(_)) {
                        self.member.files.with(VolumeFiles::forget_identity).await?;
                    }
                    tokio::time::sleep(start.head_start(&self.member.instance)).await;
                    tracing::info!(?step, "starting etcd");
                    return Ok(Outcome::Start(start));
                }
                Box::pin(self.member.act(&step, &seen)).await?;
                Ok(Outcome::Done(step))
            }
        }
    }

    /// The volume is ours while a child is prepared and runs. The lock is taken anew for each: whoever deletes all that is on a volume
    /// deletes the lock's file as well, and `recover` asks for it.
    async fn take_volume(&self, progress: &dyn Progress) {
        let first = self.volume_lock.take().is_none();
        let lock = volume_lock::take(&self.member.files, progress).await;
        *self.volume_lock.borrow_mut() = Some(lock);
        if first {
            let note = self.member.files.with(VolumeFiles::crash_note).await;
            // A note that cannot be read is worth nothing; the next one replaces it.
            self.member.crashes.set(note.unwrap_or_default());
        }
    }

    /// Who should exist, read anew. With data, what was known of it before is good enough while nobody can say.
    async fn look_at_members(&self) -> Result<Option<Outcome>, StepError> {
        let members = &self.member.members;
        if !members.may_change() {
            return Ok(None);
        }
        let awaits = format!("{} to say which members there should be", members.source());
        let seen = match members.look().await {
            Look::Wanted => {
                let known = members.known();
                self.member.files.with(move |files| files.write_members(&known)).await?;
                if !self.member.files.with(VolumeFiles::has_data).await? {
                    members.look_beyond().await?;
                }
                return Ok(None);
            }
            Look::NotWanted(seen) => {
                let awaits = format!("{} to want {}", members.source(), self.member.instance);
                return Ok(Some(Outcome::Wait { awaits, seen }));
            }
            Look::NobodyWanted(seen) | Look::Unknown(seen) => seen,
        };
        if self.member.files.with(VolumeFiles::has_data).await?
            && let Some(known) = self.member.files.with(VolumeFiles::members).await?
        {
            tracing::info!(awaits, seen, "starting with the members that were known before");
            members.recall(known);
            return Ok(None);
        }
        Ok(Some(Outcome::Wait { awaits, seen }))
    }

    fn argv(&self, start: Start) -> Result<Vec<String>, PrepareError> {
        let operators = &self.context.child.extra_arguments;
        let flags = self.member.flags(start, self.addresses, &self.context.paths);
        etcd(&flags, operators).map_err(|error| PrepareError {
            what: error.to_string(),
            remedy: "remove it from the arguments after --".to_owned(),
            source: None,
        })
    }

    async fn arguments_when_ports_are_free(
        &self,
        start: Start,
        progress: &dyn Progress,
    ) -> Result<Vec<String>, PrepareError> {
        for address in self.addresses.all() {
            wait_for_port(address, progress).await?;
        }
        self.argv(start)
    }

    /// Nothing is planned for a member that served a moment ago and that nobody wants: it gets its data, or it is gone for good.
    async fn arguments_before_leaving(&self, progress: &dyn Progress) -> Result<Vec<String>, PrepareError> {
        let limit = restart_limit(self.context.hold_limit);
        let arguments = self.arguments_when_ports_are_free(self.member.start_on_data(), progress);
        timeout(limit, arguments).await.map_err(|_late| PrepareError {
            what: format!("etcd's ports were not free within {limit:?} for its restart before it leaves"),
            remedy: "nothing needs to be done: the leader's supervisor removes this member".to_owned(),
            source: None,
        })?
    }

    /// Its version, if the binary takes its flags; asked before anything is done for the cluster. How the member starts
    /// changes values only.
    async fn check_flags(&self) -> Result<EtcdVersion, PrepareError> {
        let argv = self.argv(self.member.start_on_data())?;
        Ok(self.binary.checked_etcd(&argv, &self.context.child.extra_arguments, &Silent).await?)
    }
}

impl EtcdMember {
    async fn at_departure(&self) -> SelfAtDeparture {
        let listed = async { self.member.own.grpc().await?.listed(VOTERS_LIMIT).await }.await;
        let voters = listed.map_or_else(
            |_silent| self.member.members.known().len(),
            |members| members.iter().filter(|member| !member.learner).count(),
        );
        let seen = &self.member.seen;
        SelfAtDeparture { serves: seen.is_needed(), leads: seen.leads.get(), voters }
    }
}

enum Outcome {
    Start(Start),
    Done(Step),
    Recovering(RecoveryStep),
    Wait { awaits: String, seen: String },
    Refuse { what: String, remedy: String },
}

impl Supervised for EtcdMember {
    async fn prepare(&self, progress: &dyn Progress) -> Result<ChildCommand, PrepareError> {
        self.tasks.end();
        self.member.seen.forget();
        let arguments = if self.member.comes_back_to_leave() {
            Box::pin(self.arguments_before_leaving(progress)).await?
        } else {
            let version = self.check_flags().await?;
            self.take_volume(progress).await;
            version::until_allowed(&self.member, &self.context.events, version.into(), progress).await;
            let start = Box::pin(self.until_start(progress)).await?;
            self.arguments_when_ports_are_free(start, progress).await?
        };
        self.tasks.begin(&self.member);
        Ok(ChildCommand {
            program: self.context.child.program.clone(),
            arguments,
            environment: BTreeMap::new(),
        })
    }

    async fn health(&self) -> Health {
        let own = &self.member.own;
        let mut read = pin!(async { own.grpc().await?.read_linearizable(READ_LIMIT).await });
        let (ready, livez) = match timeout(USUAL_READ, &mut read).await {
            Ok(Ok(())) => (Ok(()), Ok(())),
            Ok(Err(error)) => (Err(error), own.livez().await),
            Err(_slow) => tokio::join!(read, own.livez()),
        };
        let seen = &self.member.seen;
        seen.looked(ready.is_ok());
        let livez = if ready.is_ok() { Ok(()) } else { livez };
        let told = |why: EtcdError| {
            if seen.is_rewriting() {
                return REWRITES.to_owned();
            }
            seen.too_few.borrow().clone().unwrap_or_else(|| not_ready(&why))
        };
        Health { alive: seen.alive(livez), ready: ready.map_err(told) }
    }

    async fn can_be_spared(&self) -> Result<(), String> {
        // A quorum of a cluster that was given up is the one thing that must not last.
        if self.member.seen.given_up.get() {
            return Ok(());
        }
        let (own, peers) = tokio::join!(self.at_departure(), self.member.peers.at_departure());
        can_be_spared(own, &peers)
    }

    async fn hold_back(&self, progress: &dyn Progress) -> HoldEnding {
        // A quorum of a cluster that was given up is the one thing that must not last.
        if self.member.seen.given_up.get() {
            return HoldEnding::Terminate;
        }
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(500));
        let began = self.member.hold_begins();
        let (mut all_go, mut surplus) = (false, false);
        let mut next_look = began;
        loop {
            if Instant::now() >= next_look {
                next_look = Instant::now() + LOOK_AT_MEMBERS_EVERY;
                match self.member.members.look().await {
                    Look::NotWanted(why) if !surplus => {
                        tracing::info!(why, "this member leaves the cluster for good");
                        surplus = true;
                    }
                    Look::NobodyWanted(why) if !all_go => {
                        tracing::info!(why, "no member is expected back");
                        all_go = true;
                    }
                    Look::Wanted => (all_go, surplus) = (false, false),
                    Look::NotWanted(_) | Look::NobodyWanted(_) | Look::Unknown(_) => {}
                }
            }
            let leaves = surplus && !all_go;
            self.member.seen.waits_to_leave.set(leaves);
            if leaves {
                match Box::pin(self.member.may_leave(began.elapsed(), self.context.hold_limit)).await {
                    Ok(ending) => return ending,
                    Err(awaits) => progress.waiting(&awaits, Some("nobody wants this member any more")),
                }
                tokio::time::sleep(backoff.next_delay()).await;
                continue;
            }
            let mut peers = self.member.peers.at_departure().await;
            if all_go {
                peers.iter_mut().for_each(PeerAtDeparture::goes_too);
            }
            let own = self.at_departure().await;
            match departure(&self.member.instance, own, &peers) {
                Departure::Go if own.leads && !peers.is_empty() && began.elapsed() < OTHERS_FOLLOW => {}
                Departure::Go => return HoldEnding::Terminate,
                Departure::LetOthersGoFirst if began.elapsed() >= OTHERS_FIRST_LIMIT => {
                    return HoldEnding::Terminate;
                }
                Departure::LetOthersGoFirst => progress.waiting("the other members, which stop too", None),
                Departure::Hold(why) => {
                    progress.waiting("enough other members, so that etcd keeps its quorum", Some(&why));
                }
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    fn is_missed(&self, ending: ChildEnding) -> bool {
        self.member.is_missed(ending)
    }

    async fn drain_is_senseless(&self) -> String {
        std::future::pending().await
    }

    async fn ended(&self, ending: ChildEnding, stopping: bool) {
        self.tasks.end();
        let me = self.member.seen.member.get();
        for of_this_child in ["clusterId", "memberId", "leader", "learner", "members", DELETED_DETAIL] {
            self.context.board.detail(of_this_child, "");
        }
        self.member.seen.serves.set(false);
        if !stopping {
            // One whose cluster was given up must ask the others before it starts again, whatever the record says by then.
            if is_crash(ending) || self.member.seen.given_up.get() {
                self.member.note_crashes(self.member.crashes.get().one_more(now())).await;
            }
            return;
        }
        let confirmed = timeout(CONFIRM_LIMIT, async {
            loop {
                if !self.member.peers.at_departure().await.iter().any(|peer| peer.intent.comes_back()) {
                    return None;
                }
                if let Some(leader) = self.member.peers.leader_other_than(me).await {
                    return Some(leader);
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        });
        match confirmed.await {
            Ok(Some(leader)) => tracing::info!(%leader, "the others have a leader"),
            Ok(None) => tracing::info!("no other member stays"),
            Err(_late) => tracing::warn!(limit = ?CONFIRM_LIMIT, "the others did not name a leader"),
        }
    }
}

fn not_ready(why: &EtcdError) -> String {
    if why.is_from_learner() {
        return "it is a learner still; the member beside the leader makes a voter of it once it has caught up"
            .to_owned();
    }
    why.told()
}
