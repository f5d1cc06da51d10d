//! The TCP options that differ between Linux and macOS.

#[cfg(not(target_os = "linux"))]
pub(crate) use nix::sys::socket::sockopt::TcpKeepAlive as TcpKeepIdle;
#[cfg(target_os = "linux")]
pub(crate) use nix::sys::socket::sockopt::TcpKeepIdle;
use tokio::net::TcpStream;

/// Makes `stream` fail when sent data stays unacknowledged for this long (`TCP_USER_TIMEOUT`).
#[cfg(target_os = "linux")]
pub(crate) fn set_user_timeout(stream: &TcpStream, milliseconds: u32) {
    use nix::sys::socket::{setsockopt, sockopt};

    if let Err(error) = setsockopt(stream, sockopt::TcpUserTimeout, &milliseconds) {
        tracing::debug!(%error, "cannot set socket option");
    }
}

/// Does nothing, because only Linux has this option.
#[cfg(not(target_os = "linux"))]
pub(crate) fn set_user_timeout(_stream: &TcpStream, _milliseconds: u32) {}
