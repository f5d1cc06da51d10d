//! Start, stop, crashes, sleep and upgrades of a whole control plane.

mod admission_policies;
mod crash_recovery;
mod detach;
mod first_start;
mod fresh_clone;
mod hibernation;
mod low_power;
mod stop;
mod upgrade;
mod without_root;
