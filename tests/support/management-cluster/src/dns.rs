//! Checks cluster DNS with a single query.

use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use crate::layout::CLUSTER_DOMAIN;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
const QUESTION_ID: [u8; 2] = [0x70, 0x68];
/// The record types of IPv4 and IPv6 addresses.
const A: u8 = 1;
const AAAA: u8 = 28;

/// Whether cluster DNS resolves the `kubernetes` Service from the current network namespace.
/// Blocks for at most a second.
pub fn resolves_kubernetes_service(server: IpAddr) -> bool {
    ask(server, &format!("kubernetes.default.svc.{CLUSTER_DOMAIN}")).unwrap_or(false)
}

fn ask(server: IpAddr, name: &str) -> std::io::Result<bool> {
    let (local, record) = if server.is_ipv4() { ("0.0.0.0:0", A) } else { ("[::]:0", AAAA) };
    let socket = UdpSocket::bind(local)?;
    socket.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    socket.connect((server, 53))?;
    socket.send(&question(name, record))?;
    let mut buffer = [0; 512];
    let length = socket.recv(&mut buffer)?;
    Ok(has_answers(&buffer[..length]))
}

/// A question for one type of record (RFC 1035, section 4).
fn question(name: &str, record: u8) -> Vec<u8> {
    // Recursion desired, one question.
    let mut message = [QUESTION_ID.as_slice(), &[1, 0, 0, 1, 0, 0, 0, 0, 0, 0]].concat();
    for label in name.split('.') {
        message.push(label.len() as u8);
        message.extend_from_slice(label.as_bytes());
    }
    message.extend([0, 0, record, 0, 1]);
    message
}

fn has_answers(message: &[u8]) -> bool {
    let [first, second, _, flags, _, _, high, low, ..] = message else { return false };
    // The low four bits are the response code.
    let fine = flags % 16 == 0;
    fine && [*first, *second] == QUESTION_ID && (*high, *low) != (0, 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_a_successful_response_with_an_answer() {
        let mut message = question("kubernetes.default.svc.cluster.local", A);
        assert_eq!(&message[12..23], b"\x0akubernetes");
        assert!(!has_answers(&message));
        message[7] = 1;
        assert!(has_answers(&message));
        message[3] = 3;
        assert!(!has_answers(&message), "no such name");
        assert!(!has_answers(&[]));
    }
}
