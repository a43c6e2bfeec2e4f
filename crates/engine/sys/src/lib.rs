//! Safe wrappers around Linux system calls. This is the only crate with unsafe code.
//!
//! It covers gaps in the standard library: spawning and killing process trees, receiving signals on
//! a pipe, lock files that name their holder, and waiting on descriptors and directories. Policy is
//! left to the callers.

#[cfg(not(target_os = "linux"))]
compile_error!(
    "Synod supports only Linux; build it in a Linux virtual machine, a container or WSL2"
);

pub mod broker;
pub mod cgroup;
pub mod clock;
pub mod confinement;
pub mod descriptor;
pub mod directory;
pub mod directory_lock;
pub mod file;
pub mod file_identity;
pub mod heap;
pub mod limit;
pub mod lock;
pub mod memory;
pub mod namespace;
pub mod poll;
pub mod port;
pub mod process;
pub mod pty;
pub mod random;
pub mod reap;
pub mod signal;
pub mod socket;
pub mod spawn;
pub mod terminal;
pub mod uptime;
pub mod usage;
pub mod user;
pub mod user_namespace;
