//! Keeps a static binary from loading the host's name service modules
//! (`docs/design/builds-and-tests.md#static-binaries`).

use std::ffi::{c_char, c_int};

use nix::libc;

unsafe extern "C" {
    /// Overrides one line of /etc/nsswitch.conf. Declared in glibc's `<nss.h>`.
    fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
}

/// Makes a static binary look up hosts and users only with the code that is linked into it.
///
/// A module from /etc/nsswitch.conf loads the host's glibc, and another version of glibc crashes the
/// process. Call this before the first lookup. It has no effect on a dynamically linked binary.
pub fn use_builtin_name_services() {
    // `cfg(target_feature = "crt-static")` would miss the demo's build, which sets it only for binaries.
    // SAFETY: getauxval has no preconditions.
    let has_dynamic_loader = unsafe { libc::getauxval(libc::AT_BASE) } != 0;
    if has_dynamic_loader {
        return;
    }
    // Without HOME, `std::env::home_dir` looks up the user.
    for (database, services) in [(c"hosts", c"files dns"), (c"passwd", c"files")] {
        // SAFETY: both arguments are static C strings. With valid names, only an allocation can fail.
        unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) };
    }
}
