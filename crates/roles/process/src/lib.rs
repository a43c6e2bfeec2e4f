//! Process setup that all roles share: logging, runtimes and systemd.

mod logging;
mod runtime;
pub mod systemd;

pub use logging::log_to_stderr;
pub use runtime::runtime;
