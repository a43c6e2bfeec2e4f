//! The size of the terminal on stderr, and hidden input from the terminal on stdin.

use std::io;

use rustix::stdio::stdin;
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};

/// Keeps the terminal on stdin in raw mode, without echo, until it is dropped.
///
/// Ctrl-C arrives as a byte instead of a signal, so it cannot leave the terminal in this mode.
#[derive(Debug)]
pub struct RawInput(Termios);

impl RawInput {
    /// # Errors
    /// Fails if stdin is not a terminal.
    pub fn enable() -> io::Result<Self> {
        let original = tcgetattr(stdin())?;
        let mut raw = original.clone();
        raw.make_raw();
        raw.output_modes = original.output_modes;
        tcsetattr(stdin(), OptionalActions::Now, &raw)?;
        Ok(Self(original))
    }
}

impl Drop for RawInput {
    fn drop(&mut self) {
        // Discard unread input, which the shell would otherwise echo and run.
        let _ = tcsetattr(stdin(), OptionalActions::Flush, &self.0);
    }
}

/// Returns the number of columns, if stderr is a terminal that reports it.
#[must_use]
pub fn width() -> Option<u16> {
    let size = rustix::termios::tcgetwinsize(rustix::stdio::stderr()).ok()?;
    Some(size.ws_col).filter(|columns| *columns > 0)
}

/// Returns the number of rows, if stderr is a terminal that reports it.
#[must_use]
pub fn height() -> Option<u16> {
    let size = rustix::termios::tcgetwinsize(rustix::stdio::stderr()).ok()?;
    Some(size.ws_row).filter(|rows| *rows > 0)
}
