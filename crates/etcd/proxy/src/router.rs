//! Finds the connection for each call, and closes the connections to members that calls must leave.

use std::cell::Cell;
use std::future::pending;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use net::proxy::{Preference, Routing};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::connection::Slot;
use crate::lane::Lane;
use crate::members::Members;
use crate::route::{self, WATCHES_FOLLOW_AFTER};

/// Applies [`route`] to the monitor's results.
#[derive(Debug)]
pub(crate) struct Router {
    pub(crate) members: Rc<Members>,
    pub(crate) routing: watch::Receiver<Routing>,
    pub(crate) last_used: Cell<Option<SocketAddr>>,
}

impl Router {
    /// Waits until a member can take a call that has arrived at `arrived`. Cancel-safe.
    ///
    /// The wait has no limit, as in etcd's own client. The caller's deadline ends it.
    pub(crate) async fn reserve(&self, lane: Lane, arrived: Instant) -> Slot {
        let mut routing = self.routing.clone();
        let mut waiting = None;
        loop {
            let choose = if lane == Lane::Watches { route::watch_candidates } else { route::candidates };
            let candidates = choose(&routing.borrow_and_update(), self.last_used.get(), arrived.elapsed());
            let attempt = async {
                if let Some(slot) = self.reserve_at_any(&candidates, lane, waiting.is_none()).await {
                    return Some(slot);
                }

                // All waiting calls share the next attempt, so their number adds no load.
                waiting.get_or_insert_with(|| self.members.waiting_calls.subscribe());
                self.members.call_waits.notify_waiters();
                self.members.probed.notified().await;
                None
            };

            tokio::select! {
                biased;
                // A frozen member accepts a connection, and never finishes the handshake.
                Ok(()) = routing.changed() => {}
                reserved = attempt => {
                    if let Some(slot) = reserved {
                        self.last_used.set(Some(slot.member()));
                        return slot;
                    }
                }
            }
        }
    }

    /// Returns whether the leader was lost a moment ago, and calls wait for the next one.
    pub(crate) fn awaits_leader(&self) -> bool {
        self.routing.borrow().preference == Preference::NextLeader
    }

    /// Only a call's first failure causes a probe. That probe causes its next attempt.
    async fn reserve_at_any(&self, candidates: &[SocketAddr], lane: Lane, is_first: bool) -> Option<Slot> {
        for address in candidates {
            let Some(link) = self.members.link(*address) else { continue };
            match link.reserve(lane).await {
                Ok(slot) => return Some(slot),
                Err(_) if is_first => self.members.usage.failed(*address),
                Err(_) => {}
            }
        }
        None
    }

    /// Ends all calls to a lost member, and the watches that another member serves better.
    pub(crate) async fn leave_members(&self) -> ! {
        let mut changes = self.routing.clone();
        let mut preference = changes.borrow().preference;
        let mut preferred_since = Instant::now();
        loop {
            let routing = changes.borrow_and_update().clone();
            if routing.preference != preference {
                preference = routing.preference;
                preferred_since = Instant::now();
            }

            let steady_for = preferred_since.elapsed();
            let has_left_all = self.leave(&routing, steady_for);

            tokio::select! {
                Ok(()) = changes.changed() => {}
                () = sleep_until(preferred_since + WATCHES_FOLLOW_AFTER), if steady_for < WATCHES_FOLLOW_AFTER => {}
                () = self.members.probed.notified(), if !has_left_all => {}
                else => pending().await,
            }
        }
    }

    /// Returns false if watches stay, because no connection to their next member is open yet.
    fn leave(&self, routing: &Routing, steady_for: Duration) -> bool {
        let next = route::candidates(routing, self.last_used.get(), Duration::ZERO);
        let next = next.first().and_then(|it| self.members.link(*it));
        let can_resume = next.is_some_and(|it| it.is_open(Lane::Watches));

        let mut has_left_all = true;
        for link in self.members.links() {
            let address = link.target.address;
            if routing.lost.contains(&address) {
                for lane in Lane::WORKING {
                    link.end_calls(lane);
                }
            } else if route::watches_leave(routing, address, steady_for) {
                if can_resume {
                    link.end_calls(Lane::Watches);
                } else {
                    has_left_all = false;
                }
            }
        }
        has_left_all
    }
}
