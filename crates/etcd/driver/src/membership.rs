//! A member's way into and out of the cluster, and the leader's changes to the member list.

mod command_line;
mod downgrade;
mod leadership;
mod reconcile;
mod repair;
mod scale_down;
pub(crate) mod shutdown;
mod startup;
pub(crate) mod version;

pub(crate) use command_line::Start;
pub(crate) use leadership::{best_successor, hand_over, leave_slow_disk};
pub(crate) use reconcile::reconcile;
pub(crate) use scale_down::remove_surplus;
pub(crate) use startup::plan_start;
