//! The size of the terminal on stderr.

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
