//! Restricts a process to its open descriptors and the IP network.
//!
//! Landlock denies all file access, and the tracing of other processes. It covers unix sockets only
//! in very recent kernels and file modes in none, so a seccomp filter denies those.

mod seccomp;

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};

use rustix::thread::{CapabilitySet, capabilities, set_capabilities, set_no_new_privs};

const LANDLOCK_CREATE_RULESET_VERSION: libc::c_long = 1;
const LANDLOCK_SCOPE_SIGNAL: u64 = 1 << 1;
const NO_FLAGS: libc::c_long = 0;

/// Confines the calling thread and the threads that it starts later. This cannot be undone.
///
/// # Errors
/// Fails if the kernel lacks or refuses a mechanism. The other mechanisms still apply.
pub fn confine() -> io::Result<()> {
    let steps = [
        ("no_new_privs", set_no_new_privs(true).map_err(io::Error::from)),
        ("dropping capabilities", drop_capabilities()),
        ("Landlock", deny_files()),
        ("seccomp", seccomp::install()),
    ];
    steps.into_iter().try_for_each(|(name, result)| {
        result.map_err(|error| io::Error::new(error.kind(), format!("{name} failed: {error}")))
    })
}

/// Keeps only the capability to bind ports below 1024.
fn drop_capabilities() -> io::Result<()> {
    let mut sets = capabilities(None)?;
    sets.effective &= CapabilitySet::NET_BIND_SERVICE;
    sets.permitted &= CapabilitySet::NET_BIND_SERVICE;
    // This also empties the ambient set.
    sets.inheritable = CapabilitySet::empty();
    Ok(set_capabilities(None, sets)?)
}

/// Enforces a Landlock ruleset that allows nothing.
fn deny_files() -> io::Result<()> {
    // SAFETY: with this flag, the call takes no attributes and returns the ABI version.
    let abi = check(unsafe {
        let (call, none) = (libc::SYS_landlock_create_ruleset, std::ptr::null::<u64>());
        libc::syscall(call, none, 0_usize, LANDLOCK_CREATE_RULESET_VERSION)
    })?;
    let attributes = ruleset_attributes(abi);
    // SAFETY: the pointer and the size describe `attributes`. A successful call returns a new
    // descriptor that nothing else owns.
    let ruleset = unsafe {
        let (call, size) = (libc::SYS_landlock_create_ruleset, size_of_val(&attributes));
        let fd = check(libc::syscall(call, attributes.as_ptr(), size, NO_FLAGS))?;
        OwnedFd::from_raw_fd(fd as RawFd)
    };
    let ruleset_fd = libc::c_long::from(ruleset.as_raw_fd());
    // SAFETY: the call takes no pointers.
    check(unsafe { libc::syscall(libc::SYS_landlock_restrict_self, ruleset_fd, NO_FLAGS) })
        .map(drop)
}

/// Returns a `landlock_ruleset_attr`: the handled file rights, network rights and scopes. A kernel
/// rejects bits that it does not know, and accepts unknown fields that are zero.
fn ruleset_attributes(abi: libc::c_long) -> [u64; 3] {
    let file_right_count = match abi {
        ..=1 => 13,
        2 => 14,
        3 | 4 => 15,
        _ => 16,
    };
    [(1 << file_right_count) - 1, 0, if abi >= 6 { LANDLOCK_SCOPE_SIGNAL } else { 0 }]
}

fn check(result: libc::c_long) -> io::Result<libc::c_long> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::net::{TcpListener, TcpStream};
    use std::os::unix::fs::PermissionsExt;
    use std::os::unix::net::{UnixDatagram, UnixListener, UnixStream};
    use std::process::Command;

    use super::*;

    #[test]
    fn confined_thread_keeps_only_the_network() {
        let dir = tempfile::tempdir().unwrap();
        let (file, socket) = (dir.path().join("root.key"), dir.path().join("api.sock"));
        let _server = UnixListener::bind(&socket).unwrap();
        let attempts = || {
            [
                ("write", fs::write(&file, "key")),
                ("read", fs::read(&file).map(drop)),
                ("list", fs::read_dir(dir.path()).map(drop)),
                ("chmod", fs::set_permissions(&file, fs::Permissions::from_mode(0o600))),
                ("mkdir", tempfile::tempdir_in(dir.path()).map(drop)),
                ("environ", fs::read("/proc/self/environ").map(drop)),
                ("connect", UnixStream::connect(&socket).map(drop)),
                ("datagrams", UnixDatagram::pair().map(drop)),
                ("execute", Command::new("/bin/sh").args(["-c", ":"]).status().map(drop)),
            ]
        };
        for (name, result) in attempts() {
            result.expect(name);
        }
        let confined = || {
            match confine() {
                Err(error) if error.kind() == io::ErrorKind::Unsupported => return,
                result => result.unwrap(),
            }
            for (name, result) in attempts() {
                assert_eq!(
                    result.expect_err(name).kind(),
                    io::ErrorKind::PermissionDenied,
                    "{name}"
                );
            }
            assert!(
                CapabilitySet::NET_BIND_SERVICE.contains(capabilities(None).unwrap().permitted)
            );
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            UnixStream::pair().unwrap();
        };
        std::thread::scope(|scope| scope.spawn(confined).join().unwrap());
    }
}
