//! What probes and commands report, also when the machine or a tenant causes trouble.

mod clock;
mod commands;
mod denials;
mod false_alarms;
mod full_disk;
mod idle;
mod issuers;
mod keepalive;
mod large_responses;
mod leaders;
mod list_burst;
mod probes;
mod real_size;
mod situations;
mod slow_api;
mod slowness;
mod stall;
mod storage;
mod workloads;
