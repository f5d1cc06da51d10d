//! Coordinates restarts, hibernation and a pause with the other instances.

pub(crate) mod hibernation;
pub(crate) mod pause;
pub(crate) mod restart;
