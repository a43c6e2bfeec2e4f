//! Socket helpers that the standard library lacks.
//!
//! A Unix socket address holds a path of about 100 bytes, which data directories in tests and deep
//! home directories exceed. [`ShortPath`] reaches such a socket through a descriptor of its
//! directory.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Paths up to this length fit in an address.
const ADDRESS_BYTES: usize = 100;

/// An alias for a socket path that fits in an address. It is valid until dropped.
#[derive(Debug)]
pub struct ShortPath {
    path: PathBuf,
    _directory: Option<File>,
}

impl ShortPath {
    /// Creates an alias for `path`, whose directory must exist.
    ///
    /// # Errors
    /// Fails if the directory cannot be opened, or if the path is too long on a system without
    /// `/proc`.
    pub fn new(path: &Path) -> io::Result<Self> {
        if path.as_os_str().len() <= ADDRESS_BYTES {
            return Ok(Self { path: path.to_owned(), _directory: None });
        }
        let (Some(directory), Some(name)) = (path.parent(), path.file_name()) else {
            return Err(io::ErrorKind::InvalidInput.into());
        };
        let directory = File::open(directory)?;
        let path = Path::new("/proc/self/fd").join(directory.as_raw_fd().to_string()).join(name);
        Ok(Self { path, _directory: Some(directory) })
    }

    /// Returns the path to bind or connect to.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// Disables Nagle's algorithm, and closes the TCP connection if the peer acknowledges nothing for
/// `timeout`, even when idle.
///
/// # Errors
/// Fails if the connection is closed.
pub fn set_nodelay_and_timeout(connection: impl AsFd, timeout: Duration) -> io::Result<()> {
    use rustix::net::sockopt;
    let connection = connection.as_fd();
    sockopt::set_tcp_nodelay(connection, true)?;
    keep_alive(connection, timeout)?;
    let millis = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
    sockopt::set_tcp_user_timeout(connection, millis)?;
    Ok(())
}

/// Enables TCP keepalive probes after `idle`. The connection closes if the peer acknowledges none
/// for several times that long. A slow but live peer is not affected.
///
/// # Errors
/// Fails if the connection is closed.
pub fn keep_alive(connection: impl AsFd, idle: Duration) -> io::Result<()> {
    use rustix::net::sockopt;
    let connection = connection.as_fd();
    let second = Duration::from_secs(1);
    sockopt::set_socket_keepalive(connection, true)?;
    sockopt::set_tcp_keepidle(connection, idle.max(second))?;
    sockopt::set_tcp_keepintvl(connection, (idle / 3).max(second)).map_err(io::Error::from)
}

/// Makes the TCP connection discard its unsent data and send a reset when it is closed.
pub fn reset_on_close(connection: impl AsFd) {
    let _ = rustix::net::sockopt::set_socket_linger(connection, Some(Duration::ZERO));
}

/// Like [`reset_on_close`], but also ends the reads and writes on all duplicates of the socket.
pub fn abort(connection: impl AsFd) {
    reset_on_close(&connection);
    let _ = rustix::net::shutdown(connection, rustix::net::Shutdown::Both);
}

/// Returns a Unix socket address in the abstract namespace.
///
/// # Errors
/// Fails if the name is too long.
pub fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
    <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name)
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::{UnixListener, UnixStream};

    use super::*;

    #[test]
    fn connects_to_socket_with_long_path() {
        let root = tempfile::tempdir().unwrap();
        let deep = root.path().join("d".repeat(120));
        std::fs::create_dir(&deep).unwrap();
        let path = deep.join("s.sock");
        let bound = ShortPath::new(&path).unwrap();
        let listener = UnixListener::bind(bound.path()).unwrap();
        drop(bound);
        assert!(path.exists());
        let _stream = UnixStream::connect(ShortPath::new(&path).unwrap().path()).unwrap();
        listener.accept().unwrap();
    }
}
