//! Chooses the connection to evict when the server is at its connection limit. No I/O.
//!
//! Idle connections make way for new ones. A connection whose request is being handled is never
//! evicted.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

/// The open connections. `H` is the handle that closes a connection.
#[derive(Debug)]
pub(crate) struct Slots<H> {
    capacity: usize,
    /// Keyed by connection number, oldest first.
    taken: BTreeMap<u64, Occupied<H>>,
    next: u64,
}

#[derive(Debug)]
struct Occupied<H> {
    peer: IpAddr,
    /// Whether the handler is running. In every other phase the connection waits for the peer.
    busy: bool,
    handle: H,
}

/// The slot that a new connection has received.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Assigned<H> {
    pub(crate) number: u64,
    /// The handle of the connection that had to make way. The caller must close it.
    pub(crate) evicted: Option<H>,
}

/// The connection with the highest priority is evicted. The fields are compared in this order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct EvictionPriority {
    slots_of_address: usize,
    /// An older connection has a lower number.
    number: Reverse<u64>,
}

impl<H> Slots<H> {
    pub(crate) fn new(capacity: usize) -> Self {
        Self { capacity, taken: BTreeMap::new(), next: 0 }
    }

    /// Assigns a slot to a new connection. Returns `None` while all slots are busy.
    pub(crate) fn take(&mut self, peer: IpAddr, handle: H) -> Option<Assigned<H>> {
        let is_full = self.taken.len() >= self.capacity;
        let evicted = if is_full { Some(self.evict_one()?) } else { None };

        let number = self.next;
        self.next += 1;
        self.taken.insert(number, Occupied { peer: peer.to_canonical(), busy: false, handle });
        Some(Assigned { number, evicted })
    }

    /// Releases the slot of a closed connection. An evicted connection has none.
    pub(crate) fn free(&mut self, number: u64) {
        self.taken.remove(&number);
    }

    pub(crate) fn set_busy(&mut self, number: u64, busy: bool) {
        if let Some(taken) = self.taken.get_mut(&number) {
            taken.busy = busy;
        }
    }

    /// Evicts the oldest idle connection of the address that holds the most slots. Returns `None`
    /// if no connection is idle.
    ///
    /// A legitimate client sends its request within moments, so a flood from one address does not
    /// affect other addresses. Clients that share the flood's address, such as those behind one
    /// node, are evicted only if the flood reconnects faster than they are served.
    fn evict_one(&mut self) -> Option<H> {
        let mut held: HashMap<IpAddr, usize> = HashMap::new();
        for taken in self.taken.values() {
            *held.entry(taken.peer).or_default() += 1;
        }

        let idle = self.taken.iter().filter(|(_, taken)| !taken.busy);
        let priorities = idle.map(|(number, taken)| EvictionPriority {
            slots_of_address: held.get(&taken.peer).copied().unwrap_or_default(),
            number: Reverse(*number),
        });
        let Reverse(number) = priorities.max()?.number;
        self.taken.remove(&number).map(|taken| taken.handle)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(last: u8) -> IpAddr {
        [192, 0, 2, last].into()
    }

    #[test]
    fn the_address_with_the_most_slots_loses_its_oldest() {
        let mut slots = Slots::new(3);
        let mut evicted_by = |peer: IpAddr, name| slots.take(peer, name).unwrap().evicted;
        assert_eq!(evicted_by(address(1), "kubelet"), None);
        assert_eq!(evicted_by(address(2), "first"), None);
        assert_eq!(evicted_by("::ffff:192.0.2.2".parse().unwrap(), "second"), None);
        let evicted = evicted_by(address(3), "another");
        assert_eq!(evicted, Some("first"), "an IPv4-mapped address equals its IPv4 address");
    }

    #[test]
    fn a_tie_evicts_the_oldest() {
        let mut slots = Slots::new(2);
        slots.take(address(1), "first");
        slots.take(address(2), "second");
        assert_eq!(slots.take(address(3), "third").unwrap().evicted, Some("first"));
    }

    #[test]
    fn busy_connections_are_never_evicted() {
        let mut slots = Slots::new(2);
        let [first, _second] = ["first", "second"].map(|name| slots.take(address(1), name).unwrap().number);
        slots.set_busy(first, true);
        let Assigned { number: third, evicted } = slots.take(address(1), "third").unwrap();
        assert_eq!(evicted, Some("second"));

        slots.set_busy(third, true);
        assert_eq!(slots.take(address(1), "fourth"), None);

        slots.set_busy(first, false);
        assert_eq!(slots.take(address(1), "fourth").unwrap().evicted, Some("first"));

        slots.free(third);
        assert_eq!(slots.take(address(1), "fifth").unwrap().evicted, None);
    }
}
