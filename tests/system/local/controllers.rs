//! Leader election and failover of the controllers.

mod cloud_controller_manager;
mod failover;
mod leader_election;
mod scheduler_caches;
