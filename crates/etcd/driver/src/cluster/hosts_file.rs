//! Passes the members' address hints to etcd through its hosts file
//! (`docs/design/management-cluster.md#address-hints`). The supervisor's own requests to members use that file
//! too. Go caches the file for 5 s, so etcd can see a new member that much later.

use std::path::{Path, PathBuf};

use net::address_hints::{self, AddressHints};

/// Ends each line that the supervisor has added.
const MARK: &str = " # pilothouse";

/// Writes the hints for the names below `domain` now, and then after each change. Must be called in
/// a `LocalSet`.
pub(crate) fn maintain(path: PathBuf, domain: &str) {
    let suffix = format!(".{domain}");
    let mut hints = address_hints::subscribe();
    let update = move |hints: &AddressHints| {
        if let Err(error) = write(&path, hints, &suffix) {
            tracing::warn!(
                path = %path.display(),
                %error,
                "cannot update the hosts file, so etcd waits for DNS; mount a writable copy, or remove \
                 instance.hostsFile"
            );
        }
    };

    update(&hints.borrow());
    tokio::task::spawn_local(async move {
        while hints.changed().await.is_ok() {
            update(&hints.borrow());
        }
    });
}

/// Replaces the supervisor's lines with the hints for the names that end in `suffix`.
#[expect(
    clippy::disallowed_methods,
    reason = "a mounted file cannot be renamed; a reader that sees a partial file falls back to DNS"
)]
fn write(path: &Path, hints: &AddressHints, suffix: &str) -> std::io::Result<()> {
    let old = std::fs::read_to_string(path)?;
    let kept = old.lines().filter(|line| !line.ends_with(MARK)).map(|line| format!("{line}\n"));
    let members = hints.iter().filter(|(name, _)| name.ends_with(suffix));
    let added = members.flat_map(|(name, ips)| ips.iter().map(move |ip| format!("{ip} {name}{MARK}\n")));
    let new: String = kept.chain(added).collect();
    if new == old { Ok(()) } else { std::fs::write(path, new) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_lines_for_members_are_added_replaced_and_removed() {
        const OWN: &str = "127.0.0.1 localhost\n";
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("hosts");
        base_fs::write_public(&path, OWN.as_bytes()).unwrap();
        let after = |names: &[&str], last: u8| {
            let hints = names.iter().map(|name| ((*name).to_owned(), [[10, 0, 0, last].into()].into()));
            write(&path, &hints.collect(), ".peers.svc").unwrap();
            std::fs::read_to_string(&path).unwrap().strip_prefix(OWN).unwrap().to_owned()
        };
        assert_eq!(after(&["a.peers.svc", "peers.svc"], 1), "10.0.0.1 a.peers.svc # pilothouse\n");
        assert_eq!(after(&["a.peers.svc"], 2), "10.0.0.2 a.peers.svc # pilothouse\n");
        assert_eq!(after(&[], 0), "");
    }
}
