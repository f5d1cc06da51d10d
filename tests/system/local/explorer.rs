//! The robustness suite: seeded fault plans against a real control plane. Needs root.

mod load_generator;
mod network;
mod seeds;
