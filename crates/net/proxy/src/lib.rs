//! New connections go to replicas that serve, and open ones leave a replica that is lost or ends, without looking inside.
//! `roster` decides and is pure; `addresses` looks names up, `watching` asks, `front_watch` tells others, `front` accepts and
//! copies, `refusals` tells who ends, `descriptors` how many connections there may be. Refuses to know what is fronted.

mod addresses;
mod descriptors;
mod front;
mod front_watch;
mod refusals;
mod roster;
mod watching;

pub use addresses::{Found, look_up_each};
pub use front::serve;
pub use front_watch::FrontWatch;
pub use roster::{Answer, Best, CutAfter, View};
pub use watching::{Backends, Front};
