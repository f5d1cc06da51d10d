//! Who gives way when more are connected than there are places. Pure.
//! Refuses to interrupt an answer, and to keep a newcomer out for the sake of those that only hold their places.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

/// The connections that there are; `H` is by what one is told to leave.
#[derive(Debug)]
pub(crate) struct Places<H> {
    most: usize,
    /// By number; a lower one came earlier.
    taken: BTreeMap<u64, Taken<H>>,
    next: u64,
}

#[derive(Debug)]
struct Taken<H> {
    peer: IpAddr,
    /// Its request is whole and with the handler, which ends by itself. All else waits for the peer.
    in_work: bool,
    handle: H,
}

impl<H> Places<H> {
    pub(crate) fn new(most: usize) -> Self {
        Self { most, taken: BTreeMap::new(), next: 0 }
    }

    /// Takes a place for a newcomer; gives its number, and who must leave for it. None while all places are in work: never are
    /// more taken than there are.
    pub(crate) fn take(&mut self, peer: IpAddr, handle: H) -> Option<(u64, Option<H>)> {
        let leaves = if self.taken.len() < self.most { None } else { Some(self.give_way()?) };
        let number = self.next;
        self.next += 1;
        self.taken.insert(number, Taken { peer: peer.to_canonical(), in_work: false, handle });
        Some((number, leaves))
    }

    /// Its connection has ended; one that was told to leave has no place any more.
    pub(crate) fn free(&mut self, number: u64) {
        self.taken.remove(&number);
    }

    pub(crate) fn set_in_work(&mut self, number: u64, in_work: bool) {
        if let Some(taken) = self.taken.get_mut(&number) {
            taken.in_work = in_work;
        }
    }

    /// The one to leave: of the address that holds the most places whoever came first, since an honest request is made
    /// within moments. So a crowd at one address costs others nothing, and those at its own address, such as everybody
    /// behind one node or on one machine, their places only if it comes anew faster than they are answered.
    fn give_way(&mut self) -> Option<H> {
        let mut held: HashMap<IpAddr, usize> = HashMap::new();
        for taken in self.taken.values() {
            *held.entry(taken.peer).or_default() += 1;
        }
        let waiting = self.taken.iter().filter(|(_, taken)| !taken.in_work);
        let leaves = waiting.max_by_key(|(number, taken)| {
            (held.get(&taken.peer).copied().unwrap_or_default(), std::cmp::Reverse(**number))
        });
        let number = *leaves?.0;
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
    fn whoever_holds_the_most_places_loses_its_oldest() {
        let mut places = Places::new(3);
        let mut leaves_for = |peer: IpAddr, name| places.take(peer, name).unwrap().1;
        assert_eq!(leaves_for(address(1), "kubelet"), None);
        assert_eq!(leaves_for(address(2), "first"), None);
        assert_eq!(leaves_for("::ffff:192.0.2.2".parse().unwrap(), "second"), None);
        let leaves = leaves_for(address(3), "another");
        assert_eq!(leaves, Some("first"), "an address is the same on a socket of both families");
    }

    #[test]
    fn of_equals_whoever_came_first_leaves() {
        let mut places = Places::new(2);
        places.take(address(1), "first");
        places.take(address(2), "second");
        assert_eq!(places.take(address(3), "third").unwrap().1, Some("first"));
    }

    #[test]
    fn nobody_leaves_in_the_middle_of_an_answer_and_nobody_comes_while_all_are_made() {
        let mut places = Places::new(2);
        let [first, _second] = ["first", "second"].map(|name| places.take(address(1), name).unwrap().0);
        places.set_in_work(first, true);
        let (third, leaves) = places.take(address(1), "third").unwrap();
        assert_eq!(leaves, Some("second"));
        places.set_in_work(third, true);
        assert_eq!(places.take(address(1), "fourth"), None);
        places.set_in_work(first, false);
        assert_eq!(places.take(address(1), "fourth").unwrap().1, Some("first"));
        places.free(third);
        assert_eq!(places.take(address(1), "fifth").unwrap().1, None);
    }
}
