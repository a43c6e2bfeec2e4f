//! A connection to a shim that needs no runtime.

use std::io::{self, BufRead, BufReader, Write};
use std::iter;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use synod_sys::socket::ShortPath;

use crate::instance_directory::InstanceDirectory;
use crate::protocol::{ClientRole, PROTOCOL_VERSION, ShimRequest, ShimResponse, ShimStatus};

/// A blocking connection to a shim.
#[derive(Debug)]
pub struct BlockingLink(UnixStream);

impl BlockingLink {
    /// Connects to the shim in `directory`, and sends `Hello` followed by `request`.
    ///
    /// # Errors
    /// Fails if no shim is listening.
    pub fn connect(
        directory: &InstanceDirectory,
        request: Option<ShimRequest>,
    ) -> io::Result<Self> {
        let mut stream = UnixStream::connect(ShortPath::new(&directory.socket())?.path())?;
        let hello = ShimRequest::Hello { protocol: PROTOCOL_VERSION, role: ClientRole::Daemon };
        for request in iter::once(hello).chain(request) {
            let mut line = serde_json::to_vec(&request)?;
            line.push(b'\n');
            stream.write_all(&line)?;
        }
        Ok(Self(stream))
    }

    /// Yields each status that the shim sends, until it exits or `timeout` has passed.
    pub fn statuses(&self, timeout: Duration) -> impl Iterator<Item = ShimStatus> {
        let stream = &self.0;
        let deadline = Instant::now() + timeout;
        let mut lines = BufReader::new(stream);
        let next = move || {
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() || stream.set_read_timeout(Some(remaining)).is_err() {
                return None;
            }
            let mut line = String::new();
            lines.read_line(&mut line).ok().filter(|count| *count > 0)?;
            Some(ShimResponse::parse(&line).ok())
        };
        iter::from_fn(next).flatten().filter_map(|response| match response {
            ShimResponse::Hello { status, .. } | ShimResponse::Status { status } => Some(status),
            ShimResponse::Refused { .. } => None,
        })
    }
}
