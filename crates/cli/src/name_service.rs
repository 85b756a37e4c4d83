//! Configures glibc's name resolution for every connection that the binary makes by name.
//!
//! A static glibc still loads the modules that `/etc/nsswitch.conf` names, such as `resolve` or `mdns4_minimal`. They
//! bring in the host's glibc, and two versions of it in one process can crash it. `files` and `dns` are built in.

/// Resolves hosts from `/etc/hosts` and DNS, and users from `/etc/passwd`. Must run before any thread starts.
#[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
#[allow(unsafe_code, reason = "only a C function configures this")]
pub(crate) fn use_built_in_sources() {
    use std::ffi::{c_char, c_int};

    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
    }
    for (database, sources) in [(c"hosts", c"files dns"), (c"passwd", c"files")] {
        // SAFETY: both are C strings that live as long as the process, and no other thread is running.
        let result = unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
        assert_eq!(result, 0, "glibc knows the database {database:?}");
    }
}

/// A dynamic binary shares its C library with the plugins, and follows the host's configuration.
#[cfg(not(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static")))]
pub(crate) fn use_built_in_sources() {}

/// Resolves a name to all its lines in `/etc/hosts`. Without `multi on` in `/etc/host.conf`, a file that Alpine and
/// `scratch` images lack, glibc stops at the first, so `::1 localhost` would hide a server on `127.0.0.1`. Must run
/// before any thread starts.
#[allow(unsafe_code, reason = "only an environment variable configures this")]
pub(crate) fn use_every_address() {
    const VARIABLE: &str = "RESOLV_MULTI";
    if cfg!(target_env = "gnu") && std::env::var_os(VARIABLE).is_none() {
        // SAFETY: no other thread is running.
        unsafe { std::env::set_var(VARIABLE, "on") };
    }
}
