//! Detects file capabilities on an executable. kube-apiserver has one in the upstream image
//! (Kubernetes issue 100914).

use std::ffi::CString;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use nix::libc;

/// Returns whether `program` has file capabilities. Returns `false` if that cannot be determined.
pub(crate) fn has_capabilities(program: &Path) -> bool {
    let Ok(path) = CString::new(program.as_os_str().as_bytes()) else { return false };
    // SAFETY: Both strings outlive the call. With a null buffer, the call returns only the length.
    let length =
        unsafe { libc::getxattr(path.as_ptr(), c"security.capability".as_ptr(), std::ptr::null_mut(), 0) };
    length > 0
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use crate::{Spawn, SpawnError};

    /// `CAP_NET_BIND_SERVICE`, the file capability of kube-apiserver.
    const NET_BIND_SERVICE: nix::libc::c_ulong = 10;
    /// `struct vfs_cap_data`, revision 2: effective, one permitted capability, nothing inheritable.
    const KUBE_APISERVER_CAPABILITIES: [u32; 5] = [0x0200_0001, 1 << 10, 0, 0, 0];

    #[test]
    #[ignore = "needs root"]
    fn a_dropped_file_capability_is_named_in_the_error() {
        let directory = tempfile::tempdir().unwrap();
        let program = directory.path().join("kube-apiserver");
        // Copy in another process. Otherwise the children of concurrent tests would inherit a
        // writable descriptor of the file.
        assert!(Command::new("/bin/cp").arg("/bin/true").arg(&program).status().unwrap().success());

        let path = std::ffi::CString::new(program.to_str().unwrap()).unwrap();
        let value: Vec<u8> = KUBE_APISERVER_CAPABILITIES.iter().flat_map(|word| word.to_le_bytes()).collect();
        // SAFETY: All pointers are to live values, and the length is that of `value`.
        let set = unsafe {
            let name = c"security.capability".as_ptr();
            nix::libc::setxattr(path.as_ptr(), name, value.as_ptr().cast(), value.len(), 0)
        };
        assert_eq!(set, 0, "{}", std::io::Error::last_os_error());

        // The bounding set is per thread, so dropping the capability affects no other test.
        let start = move |drops: bool| {
            let program = program.clone();
            let thread = std::thread::spawn(move || {
                if drops {
                    // SAFETY: The call takes only integers.
                    let dropped = unsafe { nix::libc::prctl(nix::libc::PR_CAPBSET_DROP, NET_BIND_SERVICE) };
                    assert_eq!(dropped, 0, "{}", std::io::Error::last_os_error());
                }
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                runtime.block_on(async { Spawn::new(program).allow_any_thread().start().map(drop) })
            });
            thread.join().unwrap()
        };

        start(false).unwrap();
        let error = start(true).unwrap_err();
        assert!(matches!(error, SpawnError::Capabilities { .. }) && error.is_permanent(), "{error:?}");
        assert!(error.to_string().contains("NET_BIND_SERVICE"), "{error}");
    }
}
