//! The explorer on one machine, and the faults and the load that it uses. These tests need root.

mod load_generator;
mod network;
mod saved_plans;
