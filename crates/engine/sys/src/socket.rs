//! What sockets need that the standard library leaves out.
//!
//! Unix sockets have paths that may be too long. An address holds about 100 bytes of path, and data directories of tests and of deep homes are
//! longer. A descriptor of the directory gives a short name for it.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Paths up to this length fit in an address.
const ADDRESS_BYTES: usize = 100;

/// A path that fits an address and leads to the socket it was made for, as long as it lives.
#[derive(Debug)]
pub struct ShortPath {
    path: PathBuf,
    _directory: Option<File>,
}

impl ShortPath {
    /// A short path to `path`, whose directory must exist.
    ///
    /// # Errors
    /// When the directory can't be opened, or the path is too long on a system without `/proc`.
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

    /// The path to bind or connect to.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// Sends at once what is written to a TCP connection, and ends the connection when the other side
/// has acknowledged nothing for `silence_max`, whether there was something to say or not.
///
/// # Errors
/// When the connection has ended.
pub fn set_nodelay_and_timeout(connection: impl AsFd, timeout: Duration) -> io::Result<()> {
    use rustix::net::sockopt;
    let connection = connection.as_fd();
    sockopt::set_tcp_nodelay(connection, true)?;
    keep_alive(connection, timeout)?;
    let millis = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
    sockopt::set_tcp_user_timeout(connection, millis)?;
    Ok(())
}

/// Has the system ask the other side of a TCP connection for a sign of life after `idle` without a word,
/// and end the connection when none comes for several times that. Who is there but slow is left alone.
///
/// # Errors
/// When the connection has ended.
pub fn keep_alive(connection: impl AsFd, idle: Duration) -> io::Result<()> {
    use rustix::net::sockopt;
    let connection = connection.as_fd();
    let second = Duration::from_secs(1);
    sockopt::set_socket_keepalive(connection, true)?;
    sockopt::set_tcp_keepidle(connection, idle.max(second))?;
    sockopt::set_tcp_keepintvl(connection, (idle / 3).max(second)).map_err(io::Error::from)
}

/// The address of a unix socket that has a name and no file.
///
/// # Errors
/// When the name is too long.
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
