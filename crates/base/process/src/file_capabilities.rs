//! Whether a program's file carries capabilities, as that of upstream's kube-apiserver does in its image (kubernetes issue 100914).
//! Refuses to judge them: the kernel does, when the program is executed.

use std::ffi::CString;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use nix::libc;

pub(crate) fn has_capabilities(program: &Path) -> bool {
    let Ok(path) = CString::new(program.as_os_str().as_bytes()) else { return false };
    // SAFETY: both strings live through the call; without a buffer only the length is told.
    let length =
        unsafe { libc::getxattr(path.as_ptr(), c"security.capability".as_ptr(), std::ptr::null_mut(), 0) };
    length > 0
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use crate::{Spawn, SpawnError};

    /// The capability that kube-apiserver's file has, `CAP_NET_BIND_SERVICE`, in the kernel's numbers.
    const NET_BIND_SERVICE: nix::libc::c_ulong = 10;
    /// `struct vfs_cap_data`, revision 2: effective, one permitted capability, nothing inheritable.
    const OF_KUBE_APISERVER: [u32; 5] = [0x0200_0001, 1 << 10, 0, 0, 0];

    #[test]
    fn a_program_whose_capabilities_are_withheld_says_so_and_not_that_it_cannot_be_executed() {
        if !nix::unistd::geteuid().is_root() {
            // Nobody else may give a file capabilities.
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let program = directory.path().join("kube-apiserver");
        // By another process: a copy that is open for writing here would be open in every child of other tests as well.
        assert!(Command::new("/bin/cp").arg("/bin/true").arg(&program).status().unwrap().success());
        let path = std::ffi::CString::new(program.to_str().unwrap()).unwrap();
        let value: Vec<u8> = OF_KUBE_APISERVER.iter().flat_map(|word| word.to_le_bytes()).collect();
        // SAFETY: all pointers are to living values, the length is that of the value.
        let set = unsafe {
            let name = c"security.capability".as_ptr();
            nix::libc::setxattr(path.as_ptr(), name, value.as_ptr().cast(), value.len(), 0)
        };
        assert_eq!(set, 0, "{}", std::io::Error::last_os_error());
        // What a thread gives up is lost to it alone.
        let start = move |drops: bool| {
            let program = program.clone();
            let thread = std::thread::spawn(move || {
                if drops {
                    // SAFETY: takes integers only.
                    let dropped = unsafe { nix::libc::prctl(nix::libc::PR_CAPBSET_DROP, NET_BIND_SERVICE) };
                    assert_eq!(dropped, 0, "{}", std::io::Error::last_os_error());
                }
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                runtime
                    .block_on(async { Spawn::new(program).from_thread_that_outlives_it().start().map(drop) })
            });
            thread.join().unwrap()
        };
        start(false).unwrap();
        let error = start(true).unwrap_err();
        assert!(matches!(error, SpawnError::Capabilities { .. }) && error.is_permanent(), "{error:?}");
        assert!(error.to_string().contains("NET_BIND_SERVICE"), "{error}");
    }
}
