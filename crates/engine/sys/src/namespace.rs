//! Private mount and network namespaces.

use std::marker::PhantomData;
use std::net::UdpSocket;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use rustix::io::Errno;
use rustix::mount::{self, MountFlags, MountPropagationFlags, UnmountFlags};
use rustix::process::{getegid, geteuid};
use rustix::thread::{UnshareFlags, unshare_unsafe};

/// The longest time to retry `unshare`. It fails in a multi-threaded process, and the kernel still
/// counts a thread for a moment after it has been joined.
const THREAD_EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The network that a process uses after [`Namespaces::enter`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetworkMode {
    /// A new loopback interface, and no other.
    Private,
    Shared,
}

/// Proof that the mounts of this thread are private. It cannot be sent to another thread.
#[derive(Debug)]
pub struct Namespaces(PhantomData<*const ()>);

impl Namespaces {
    /// Moves this process, which must have one thread, into new namespaces. A user other than root
    /// also gets a user namespace, and keeps the same user and group ids in it.
    ///
    /// # Errors
    /// Fails if the kernel or a security policy denies it. The process may then be in a user
    /// namespace that it can neither use nor leave, so try this in a child process first.
    pub fn enter(network: NetworkMode) -> io::Result<Self> {
        let (user, group) = (geteuid().as_raw(), getegid().as_raw());
        // Skip the user namespace for root, which could no longer start programs as other users in
        // it.
        if user != 0 {
            unshare(UnshareFlags::NEWUSER)?;
            fs::write("/proc/self/setgroups", "deny")?;
            fs::write("/proc/self/uid_map", format!("{user} {user} 1"))?;
            fs::write("/proc/self/gid_map", format!("{group} {group} 1"))?;
        }
        unshare(UnshareFlags::NEWNS)?;
        let propagation = MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC;
        mount::mount_change("/", propagation)?;
        if network == NetworkMode::Private {
            unshare(UnshareFlags::NEWNET)?;
            enable_loopback()?;
            // Allow ports below 1024, as the host may. Ignore errors, because containers mount this
            // file read-only.
            let _ = fs::write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0");
        }
        Ok(Self(PhantomData))
    }

    /// Mounts the directory `source` over `target`.
    ///
    /// # Errors
    /// Fails if either is not a directory.
    pub fn bind(&self, source: &Path, target: &Path) -> io::Result<()> {
        Ok(mount::mount_bind(source, target)?)
    }

    /// Mounts an empty, read-only directory over `target`.
    ///
    /// # Errors
    /// Fails if `target` is not a directory.
    pub fn hide(&self, target: &Path) -> io::Result<()> {
        Ok(mount::mount("synod", target, "tmpfs", MountFlags::RDONLY, c"mode=755")?)
    }

    /// Mounts an empty directory that every user may write over `target`.
    ///
    /// # Errors
    /// Fails if `target` is not a directory.
    pub fn mount_scratch(&self, target: &Path) -> io::Result<()> {
        Ok(mount::mount("synod", target, "tmpfs", MountFlags::NOSUID, c"mode=1777")?)
    }

    /// Removes the topmost mount from `target`, even if it is in use.
    ///
    /// # Errors
    /// Fails if nothing is mounted there.
    pub fn unmount(&self, target: &Path) -> io::Result<()> {
        Ok(mount::unmount(target, UnmountFlags::DETACH)?)
    }
}

/// Moves only the calling thread into a new network namespace, and enables its loopback interface.
///
/// # Errors
/// Fails without `CAP_SYS_ADMIN` in the current user namespace.
pub fn unshare_network() -> io::Result<()> {
    unshare(UnshareFlags::NEWNET)?;
    enable_loopback()
}

pub(crate) fn unshare(namespace: UnshareFlags) -> io::Result<()> {
    let deadline = Instant::now() + THREAD_EXIT_TIMEOUT;
    loop {
        // SAFETY: only `FILES` can invalidate descriptors, and no caller passes it.
        match unsafe { unshare_unsafe(namespace) } {
            Err(Errno::INVAL) if Instant::now() < deadline => {
                thread::sleep(Duration::from_millis(1));
            }
            result => return Ok(result?),
        }
    }
}

fn enable_loopback() -> io::Result<()> {
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    // SAFETY: `ifreq` is plain data, for which all zeroes are valid.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    request.ifr_name[..2].copy_from_slice(&b"lo".map(|byte| byte as libc::c_char));
    request.ifr_ifru.ifru_flags = libc::IFF_UP as libc::c_short;
    // SAFETY: this request reads one `ifreq`, which outlives the call.
    match unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS as _, &request) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
