//! Failures, progress reports and interruption of the operations that commands run.

mod failure;
mod interrupts;
mod lock_holder;
mod reporter;

pub use failure::{Failure, FailureKind, is_gone, kind_of};
pub use interrupts::Interrupts;
pub use lock_holder::{DaemonUnresponsiveError, DirectoryHeldError};
pub use reporter::Reporter;
