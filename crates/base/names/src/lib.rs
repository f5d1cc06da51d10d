//! Names, ports, paths and durations that more than one room must agree on: chart, supervisors, command and tests.
//! Owns constants and what a label is; refuses other logic, I/O and anything that just one room needs.

pub mod component;
mod dns_label;
pub mod environment;
pub mod files;
pub mod labels;
pub mod objects;
pub mod ports;
pub mod timings;

pub use component::Component;
pub use dns_label::is_dns_label;
pub use objects::ReleaseObjects;
