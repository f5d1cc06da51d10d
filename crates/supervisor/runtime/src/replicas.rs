//! Finds the other instances, and coordinates restarts, hibernation and a pause with them.

pub(crate) mod hibernation;
pub(crate) mod pause;
pub(crate) mod restart;
pub(crate) mod service;
