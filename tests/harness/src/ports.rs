//! Allocates ports for servers that start later.

use std::net::TcpListener;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

/// The range is below the kernel's ephemeral ports and below the ports that `pilothouse up` picks,
/// so that no other process takes a port before its server starts.
const LOWEST: u32 = 10_000;
const COUNT: u32 = 10_000;

/// Returns a different free port on each call. Concurrent processes start at different offsets.
///
/// # Panics
/// When none is free.
#[must_use]
pub fn free_port() -> u16 {
    static NEXT: LazyLock<AtomicU32> = LazyLock::new(|| AtomicU32::new(std::process::id().wrapping_mul(97)));
    (0..COUNT)
        .map(|_| LOWEST + NEXT.fetch_add(1, Ordering::Relaxed) % COUNT)
        .filter_map(|port| u16::try_from(port).ok())
        .find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok())
        .expect("a free port")
}
