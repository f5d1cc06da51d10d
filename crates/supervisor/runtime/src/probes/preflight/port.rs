//! Waits for the child's listen port to be free, so that a port in use is a status and not a crash.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

use base_wait::{CheckResult, Condition, Pace, Progress, wait_for};

use crate::lifecycle::PrepareError;

/// Waits until `address` can be bound. An address that can never be bound is an error.
pub async fn wait_for_port(address: SocketAddr, progress: &dyn Progress) -> Result<(), PrepareError> {
    // Try once first, so that the status does not show a wait in the usual case.
    match try_listen(address) {
        Ok(()) => Ok(()),
        Err(error) if is_permanent(&error) => Err(bind_error(address, error)),
        Err(_) => wait_for(&mut PortIsFree(address), Pace::default(), progress).await,
    }
}

/// Returns the address at which a component is reachable from its own host. That is loopback,
/// unless the component binds one specific address, which its serving certificate must then
/// include.
pub fn local_address(bind_address: IpAddr, port: u16) -> SocketAddr {
    let address = match bind_address {
        IpAddr::V4(address) if address.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(address) if address.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        address => address,
    };
    SocketAddr::new(address, port)
}

struct PortIsFree(SocketAddr);

impl Condition for PortIsFree {
    type Output = Result<(), PrepareError>;

    fn awaits(&self) -> String {
        format!("{} to be free", self.0)
    }

    async fn check(&mut self) -> CheckResult<Self::Output> {
        match try_listen(self.0) {
            Ok(()) => CheckResult::Met(Ok(())),
            Err(error) if is_permanent(&error) => CheckResult::Met(Err(bind_error(self.0, error))),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                CheckResult::NotYet("another process is listening on it".to_owned())
            }
            Err(error) => CheckResult::NotYet(error.to_string()),
        }
    }
}

/// Binds and closes the port. Like Go, std sets `SO_REUSEADDR`, so lingering connections of a
/// previous child do not matter.
fn try_listen(address: SocketAddr) -> io::Result<()> {
    TcpListener::bind(address).map(drop)
}

fn is_permanent(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported
    )
}

fn bind_error(address: SocketAddr, error: io::Error) -> PrepareError {
    PrepareError {
        what: format!("cannot listen on {address}"),
        remedy: "correct listenAddress, or in a custom chart instance.ports.secure".to_owned(),
        source: Some(Box::new(error)),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[derive(Default)]
    struct Recorder(RefCell<Vec<String>>);

    impl Progress for Recorder {
        fn waiting(&self, awaits: &str, last_seen: Option<&str>) {
            self.0.borrow_mut().push(format!("{awaits}: {}", last_seen.unwrap_or("-")));
        }
    }

    #[test]
    fn a_component_on_every_address_is_reached_on_loopback() {
        let reached = |bind: &str| local_address(bind.parse().unwrap(), 1).to_string();
        assert_eq!(["0.0.0.0", "::", "192.0.2.1"].map(reached), ["127.0.0.1:1", "[::1]:1", "192.0.2.1:1"]);
    }

    #[tokio::test]
    async fn a_port_in_use_is_awaited_and_reported() {
        let holder = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = holder.local_addr().unwrap();
        let recorder = Recorder::default();
        let release = async {
            tokio::task::yield_now().await;
            drop(holder);
        };

        let (outcome, ()) = tokio::join!(wait_for_port(address, &recorder), release);
        outcome.unwrap();
        assert_eq!(
            recorder.0.into_inner(),
            [
                format!("{address} to be free: -"),
                format!("{address} to be free: another process is listening on it")
            ]
        );
    }
}
