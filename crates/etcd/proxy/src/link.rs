//! The connections to one member.

use std::cell::RefCell;
use std::rc::{Rc, Weak};

use crate::connection::{Connection, ConnectionError, Slot, Target};
use crate::lane::Lane;

/// The connections to one member. A lane has more than one only if the member limits their calls.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) target: Rc<Target>,
    /// The connections that take new calls.
    standing: RefCell<Vec<(Lane, Rc<Connection>)>>,
    /// These, and the connections that only their last calls keep alive.
    all: RefCell<Vec<(Lane, Weak<Connection>)>>,
}

impl Link {
    pub(crate) fn new(target: Target) -> Self {
        Self { target: Rc::new(target), standing: RefCell::default(), all: RefCell::default() }
    }

    /// Returns the room for one call, and connects if necessary. Cancel-safe.
    pub(crate) async fn reserve(&self, lane: Lane) -> Result<Slot, Rc<ConnectionError>> {
        loop {
            if let Some(slot) = self.connection(lane).reserve().await? {
                return Ok(slot);
            }
        }
    }

    /// Returns a connection that has room for a call, or starts one.
    fn connection(&self, lane: Lane) -> Rc<Connection> {
        let mut standing = self.standing.borrow_mut();
        if let Some((_, connection)) = standing.iter().find(|(of, it)| *of == lane && it.has_room()) {
            return Rc::clone(connection);
        }

        let connection = self.start(lane);
        standing.retain(|(_, it)| !it.has_ended());
        standing.push((lane, Rc::clone(&connection)));
        connection
    }

    /// Starts the connections that are missing. Calls then need no handshake after a change of leader, which
    /// would also fail once a certificate has expired.
    pub(crate) fn connect_ahead(&self) {
        for lane in Lane::WORKING {
            self.connection(lane);
        }
    }

    pub(crate) fn is_open(&self, lane: Lane) -> bool {
        self.standing.borrow().iter().any(|(of, it)| *of == lane && it.is_open())
    }

    /// Tries a new connection for the probes. If it opens, new calls of all lanes get new connections too.
    pub(crate) async fn reconnect(&self) -> Result<(), Rc<ConnectionError>> {
        let connection = self.start(Lane::Health);
        Rc::clone(&connection).reserve().await?;
        self.standing.replace(vec![(Lane::Health, connection)]);
        Ok(())
    }

    /// Gives new calls new connections, except for the probes.
    pub(crate) fn retire_connections(&self) {
        self.standing.borrow_mut().retain(|(lane, _)| *lane == Lane::Health);
    }

    /// Breaks the open calls of `lane`, by closing their connections.
    pub(crate) fn end_calls(&self, lane: Lane) {
        let all = self.all.borrow();
        for connection in all.iter().filter(|(of, _)| *of == lane).filter_map(|(_, it)| it.upgrade()) {
            if connection.has_calls() {
                connection.close();
            }
        }
    }

    fn start(&self, lane: Lane) -> Rc<Connection> {
        let connection = Connection::start(Rc::clone(&self.target), lane);

        let mut all = self.all.borrow_mut();
        all.retain(|(_, it)| it.strong_count() > 0);
        all.push((lane, Rc::downgrade(&connection)));
        connection
    }
}
