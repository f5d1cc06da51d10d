//! Beside the running child: what its liveness depends on beside its own answers. Is its data there, does it rewrite or copy
//! some, do the others decide without it? Refuses to end anything: it tells those who do.

use std::rc::Rc;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::beside::Member;
use crate::new_database::NewDatabase;
use crate::peers::{
    ARRIVED_DETAIL, DELETED_DETAIL, DISK_FREE_DETAIL, REWRITING_DETAIL, VOLUME_DETAIL, VOLUME_HAS_DATA,
};
use crate::told::Told;
use crate::too_few::too_few;
use crate::volume::{VolumeError, VolumeFiles};

const ROUND: Duration = Duration::from_secs(1);
/// Until the member serves: others wait to be told whether it has data.
const FIRST_ROUNDS: Duration = Duration::from_millis(200);
const CALL_LIMIT: Duration = Duration::from_secs(2);
/// Whoever only waits for others that start has served by then.
const LOOK_INTO_DATA_AFTER: Duration = Duration::from_secs(10);

/// Until dropped.
pub(crate) async fn watch(member: Rc<Member>) {
    let began = Instant::now();
    let mut remembered = Remembered::default();
    let mut rewriting = Told::new(&member.board, REWRITING_DETAIL, "this member rewrites its database");
    loop {
        member.look_at_volume(&mut remembered, began.elapsed()).await;
        member.look_at_peers(&mut remembered, &mut rewriting, began.elapsed()).await;
        tokio::time::sleep(if member.seen.serves.get() { ROUND } else { FIRST_ROUNDS }).await;
    }
}

/// What this task saw of the present child.
#[derive(Default)]
struct Remembered {
    volume_look: Option<VolumeLook>,
    data_was_there: bool,
    new_database: NewDatabase,
    peers_asked: Option<Instant>,
}

/// A look at the volume that may take as long as the disk hangs.
struct VolumeLook {
    /// Whether the member served before it: one that serves only since then may have had no data.
    served: bool,
    found: JoinHandle<Result<Found, VolumeError>>,
}

struct Found {
    has_data: bool,
    free_bytes: Option<u64>,
    /// Where a copy arrives.
    arrived_bytes: u64,
    new_database_modified: Option<Duration>,
}

impl Found {
    fn on(files: &VolumeFiles) -> Result<Self, VolumeError> {
        let has_data = files.has_data()?;
        Ok(Self {
            has_data,
            free_bytes: files.free_bytes(),
            arrived_bytes: files.arrived_bytes(),
            new_database_modified: files.new_database_modified(),
        })
    }
}

impl Member {
    /// etcd goes on with deleted files until it dies of it, so somebody has to notice.
    async fn look_at_volume(&self, remembered: &mut Remembered, now: Duration) {
        let look = remembered.volume_look.get_or_insert_with(|| {
            let files = self.files.clone();
            let found = tokio::task::spawn_blocking(move || Found::on(&files));
            VolumeLook { served: self.seen.serves.get(), found }
        });
        // A disk that hangs holds up this look alone. Whether the others could do without this member is asked all the same: ending
        // it is the way out.
        let Ok(found) = timeout(ROUND, &mut look.found).await else { return };
        let served = look.served;
        remembered.volume_look = None;
        let Ok(Ok(found)) = found else { return };
        remembered.new_database.looked(found.new_database_modified, now);
        let there = found.has_data;
        let free = found.free_bytes.map(|free| free.to_string()).unwrap_or_default();
        self.board.detail(DISK_FREE_DETAIL, &free);
        let arrived = if self.seen.has_served() { String::new() } else { found.arrived_bytes.to_string() };
        self.board.detail(ARRIVED_DETAIL, &arrived);
        // Who served had data, though it may have been deleted before the first look that could have seen it.
        let had_data = there || served;
        if had_data && !std::mem::replace(&mut remembered.data_was_there, true) {
            self.board.detail(VOLUME_DETAIL, VOLUME_HAS_DATA);
        }
        if there || !remembered.data_was_there {
            return;
        }
        if self.seen.data_is_gone.replace(true) {
            // It may hold the last copy, or the vote without which no other member can be replaced. Not at the first look: whoever
            // deletes it may not be done, and would fail over directories that appear.
            let _ends_sooner = self.files.with(VolumeFiles::make_directories).await;
            return;
        }
        tracing::error!(
            directory = %self.files.data().display(),
            "the data directory was deleted while etcd runs; it is replaced as soon as the other members can do without it; until \
             then `etcd-supervisor snapshot` saves what it holds"
        );
        self.board.detail(DELETED_DETAIL, "deleted while etcd runs");
    }

    /// Only a member in trouble needs to know whether the others could do without it, and whether it only rewrites its
    /// database.
    async fn look_at_peers(&self, remembered: &mut Remembered, rewriting: &mut Told, now: Duration) {
        let in_trouble = !self.seen.serves.get() || self.seen.data_is_gone.get();
        if !in_trouble {
            rewriting.tell("");
            // Or whatever silences it soon after a rewrite would count as that.
            remembered.new_database = NewDatabase::default();
        }
        if in_trouble && remembered.peers_asked.is_none_or(|at| at.elapsed() >= ROUND) {
            remembered.peers_asked = Some(Instant::now());
            let ((serving, voters), rewrites, copies, one_goes_first) = tokio::join!(
                self.peers.serving(ROUND),
                // One that has little processor time is too late with its metrics, and they take what it has. They tell where the
                // file does not: while it waits for the disk.
                async { remembered.new_database.grows(now) || self.own.rewrites_database().await },
                Box::pin(self.takes_its_first_copy()),
                self.another_is_replaced_first()
            );
            self.seen.peers_answered(serving, voters, one_goes_first);
            self.seen.found_rewriting(rewrites);
            self.seen.found_copying(copies);
            rewriting.tell(if rewrites { "true" } else { "" });
            if now >= LOOK_INTO_DATA_AFTER && !self.seen.is_needed() {
                let remedy = Box::pin(self.too_few()).await;
                self.seen.too_few.replace(remedy);
            }
        }
    }

    /// Whether it lives and has no vote yet. etcd answers its peers from the start, but clients, and /livez, only once it has a whole
    /// copy of the others' data, which may take longer than any other start. The others are asked for the vote: its own list calls
    /// it a voter until then.
    async fn takes_its_first_copy(&self) -> bool {
        if self.seen.has_served() {
            return false;
        }
        let me = self.members.me().wanted();
        let listed = async {
            let quorum = self.peers.serving_client().await?.quorum(CALL_LIMIT).await.ok()?;
            Some(quorum.members.into_iter().find(|member| member.stands_for(&me)))
        };
        let (lives, listed) = tokio::join!(self.own.listed_in_data(), listed);
        if listed == Some(None) {
            // Removed as one that made no progress. It may hang for as long as a start may take, and others wait for the lock.
            drop(self.rejoin_lock.take());
        }
        lives.is_some() && listed.flatten().is_some_and(|me| me.learner)
    }

    async fn too_few(&self) -> Option<String> {
        let set = self.members.set()?;
        let listed = self.own.listed_in_data().await?;
        let judged = || too_few(&set.described(), &self.members.known(), &listed);
        judged()?;
        // Somebody may have done it since this child was started.
        self.members.look().await;
        judged()
    }

    /// Of several members whose data directories were deleted the first by name is: all supervisors notice it in the same second,
    /// and each sees the others serve.
    async fn another_is_replaced_first(&self) -> bool {
        self.seen.data_is_gone.get()
            && self.peers.without_data_directory().await.iter().any(|peer| *peer < self.instance)
    }
}
