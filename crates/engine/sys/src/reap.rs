//! Reaps exited children.

use std::io;

use rustix::process::{WaitOptions, wait};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChildExit {
    /// The child exited with this code.
    Code(i32),
    /// This signal killed the child.
    Signal(i32),
}

/// The result of [`any`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReapOutcome {
    /// The child with this pid exited and was reaped.
    Child(u32, ChildExit),
    NoChildren,
    /// There are children, but none has exited.
    StillRunning,
}

/// Reaps any one exited child without blocking. Use this only in programs that manage all their
/// children, because it also reaps those that a `std::process::Child` waits for.
///
/// # Errors
/// Does not fail in practice.
pub fn any() -> io::Result<ReapOutcome> {
    loop {
        return match wait(WaitOptions::NOHANG) {
            Ok(None) => Ok(ReapOutcome::StillRunning),
            Ok(Some((pid, status))) => {
                let exit = match (status.exit_status(), status.terminating_signal()) {
                    (Some(code), _) => ChildExit::Code(code),
                    (None, Some(signal)) => ChildExit::Signal(signal),
                    // Stop and continue events were not requested.
                    (None, None) => continue,
                };
                Ok(ReapOutcome::Child(pid.as_raw_nonzero().get().unsigned_abs(), exit))
            }
            Err(rustix::io::Errno::CHILD) => Ok(ReapOutcome::NoChildren),
            Err(rustix::io::Errno::INTR) => continue,
            Err(error) => Err(error.into()),
        };
    }
}
