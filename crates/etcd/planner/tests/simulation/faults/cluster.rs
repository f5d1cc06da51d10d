//! Three supervisors with the real decisions, and an etcd whose responses are scripted.

use std::ops::Range;
use std::time::Duration;

use base_names::Serving;
use base_names::timings::health::{PROBE_INTERVAL, READ_TIMEOUT};
use etcd_planner::health::{Diagnosis, LIVENESS_TIMEOUT, MemberHealth, Observation, Probe};
use etcd_planner::{DiskMonitor, DiskState, HUNG_FLUSH, HandoverPlanner, HandoverView, MemberId, Successor};

/// Times in this module are milliseconds.
const STEP: u64 = 50;
/// The lifecycle's probe interval.
const POLL_INTERVAL: u64 = 500;
const MEMBERS: Range<usize> = 0..3;
pub(super) const NEVER: u64 = u64::MAX;

fn time(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// How long a member takes for each request.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Script {
    pub(super) quorum_read: u64,
    pub(super) local_read: u64,
    pub(super) flush: u64,
    pub(super) defragments: bool,
    /// How late the supervisor wakes up.
    pub(super) lag: u64,
}

/// What a supervisor did in one [`Cluster::run`]. Each time is that of the first occurrence.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Outcome {
    /// From then on, no other member's eviction or shutdown counts on this one.
    pub(super) doubted: Option<u64>,
    pub(super) unready: Option<u64>,
    pub(super) not_voting: Option<u64>,
    pub(super) left_behind: Option<u64>,
    pub(super) killed: Option<u64>,
    pub(super) disk_reported: Option<u64>,
    pub(super) transferred: Option<u64>,
    pub(super) reads: u64,
    pub(super) flushes: u64,
    pub(super) most_open_reads: usize,
}

#[derive(Default)]
struct Supervisor {
    health: MemberHealth,
    disk: DiskMonitor,
    handover: HandoverPlanner,
    serving: Option<Serving>,
    reads: Vec<(Probe, u64)>,
    responses: Vec<Observation>,
    wakes_at: u64,
    next_poll: u64,
    wait_until: Option<Duration>,
    /// The start of the current or the next flush.
    flush_at: u64,
    next_diagnosis: Duration,
    failing_since: Option<u64>,
    outcome: Outcome,
}

impl Supervisor {
    fn respond(&mut self, script: Script, now: u64) {
        self.reads.retain(|&(probe, sent)| {
            let takes = if probe == Probe::LocalRead { script.local_read } else { script.quorum_read };
            let result = match now - sent {
                age if age >= takes => Ok(time(age)),
                age if time(age) >= READ_TIMEOUT => Err("timeout".to_owned()),
                _ => return true,
            };
            self.responses.push(Observation::Response(probe, result));
            false
        });
        match now.checked_sub(self.flush_at) {
            Some(age) if age >= script.flush => {
                self.disk.record_flush(time(age), time(now));
                self.flush_at = now + self.disk.interval().as_millis() as u64;
                self.outcome.flushes += 1;
            }
            Some(age) if time(age) >= HUNG_FLUSH => self.disk.record_hang(),
            _ => {}
        }
    }

    fn poll(&mut self, now: u64) {
        let seen = match self.wait_until {
            None if now >= self.next_poll => Observation::Poll(self.disk),
            Some(until) if time(now) >= until || !self.responses.is_empty() => Observation::Waited(self.disk),
            _ => return,
        };

        for response in self.responses.drain(..) {
            self.health.observe(response, time(now));
        }
        let decision = self.health.observe(seen, time(now));
        match decision.probe {
            Some(Probe::Flush) => self.flush_at = self.flush_at.min(now),
            Some(probe) => {
                self.reads.push((probe, now));
                self.outcome.reads += 1;
                self.outcome.most_open_reads = self.outcome.most_open_reads.max(self.reads.len());
            }
            None => {}
        }

        self.wait_until = decision.wait_until;
        if self.wait_until.is_none() {
            self.next_poll = (now + 1).next_multiple_of(POLL_INTERVAL);
            self.serving = Some(decision.serving);
            self.failing_since = decision.alive.is_err().then(|| self.failing_since.unwrap_or(now));
        }
    }

    fn is_ready(&self) -> bool {
        self.serving.is_some_and(|it| it != Serving::No)
    }
}

#[derive(Default)]
pub(super) struct Cluster {
    supervisors: [Supervisor; 3],
    pub(super) leader: usize,
    now: u64,
}

impl Cluster {
    /// A cluster that has been healthy for `age`. The first member leads.
    pub(super) fn new(age: u64) -> Self {
        let mut cluster = Self::default();
        for (supervisor, flush_at) in cluster.supervisors.iter_mut().zip([0, 1000, 2000]) {
            supervisor.flush_at = flush_at;
        }
        cluster.run(age, [Script::default(); 3]);
        cluster
    }

    pub(super) fn is_ready(&self) -> bool {
        self.supervisors.iter().all(Supervisor::is_ready)
    }

    pub(super) fn run(&mut self, duration: u64, scripts: [Script; 3]) -> [Outcome; 3] {
        for step in 1..=duration / STEP {
            self.now += STEP;
            for (index, script) in scripts.into_iter().enumerate() {
                self.step(index, script, step * STEP);
            }
        }
        self.supervisors.each_mut().map(|it| std::mem::take(&mut it.outcome))
    }

    fn step(&mut self, index: usize, script: Script, elapsed: u64) {
        let (now, leads, candidates) = (time(self.now), self.leader == index, self.ready_peers(index));
        let me = &mut self.supervisors[index];
        me.respond(script, self.now);
        if self.now < me.wakes_at {
            return;
        }
        me.wakes_at = self.now + script.lag;

        me.poll(self.now);
        if me.health.needs_diagnosis() && now >= me.next_diagnosis {
            me.next_diagnosis = now + PROBE_INTERVAL;
            let found = Diagnosis {
                peers_serving: candidates.len(),
                voters: MEMBERS.len(),
                peer_leads: candidates.iter().any(|it| it.id == MemberId(self.leader as u64)),
                reports_defragmentation: me.health.needs_metrics(false, now).then_some(script.defragments),
                ..Diagnosis::default()
            };
            me.health.observe(Observation::Diagnosis(found), now);
        }

        let view = HandoverView { disk: me.disk, leads, voters: MEMBERS.len(), candidates };
        let successor = me.handover.plan(&view, now);
        if let Some(successor) = successor {
            self.leader = successor.0 as usize;
        }

        let (is_ready, outcome) = (me.is_ready(), &mut me.outcome);
        for (first, holds) in [
            (&mut outcome.doubted, !is_ready || me.serving == Some(Serving::InDoubt)),
            (&mut outcome.unready, !is_ready),
            (&mut outcome.not_voting, !me.health.may_be_voting(now)),
            (&mut outcome.left_behind, me.health.is_left_behind(now)),
            (&mut outcome.killed, me.failing_since.is_some_and(|at| now >= time(at) + LIVENESS_TIMEOUT)),
            (&mut outcome.disk_reported, me.disk.state() != DiskState::Healthy),
            (&mut outcome.transferred, successor.is_some()),
        ] {
            *first = first.or(holds.then_some(elapsed));
        }
    }

    fn ready_peers(&self, me: usize) -> Vec<Successor> {
        let successor = |index: usize| {
            let peer = &self.supervisors[index];
            (index != me && peer.is_ready()).then(|| Successor {
                id: MemberId(index as u64),
                flush_time: Some(peer.disk.flush_time()),
                disk_slow: peer.disk.state() != DiskState::Healthy,
                in_cooldown: peer.handover.in_cooldown(time(self.now)),
            })
        };
        MEMBERS.filter_map(successor).collect()
    }
}
