//! The smoke suite, which `cargo xtask test` runs after the unit tests.
//!
//! It uses a real etcd, API server, controller manager and scheduler. It needs neither root nor
//! user namespaces. It checks behavior, and leaves timing to the local suite.

mod backup;
mod lifecycle;
mod quick_start;
mod start;
