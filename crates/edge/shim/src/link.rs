//! The daemon's connection to a shim.

use std::io;
use std::time::Duration;

use synod_sys::process::Process;
use synod_sys::socket::ShortPath;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::process::Child;
use tokio::time::{Instant, sleep};

use crate::instance_directory::{ExitRecord, InstanceDirectory};
use crate::protocol::{
    ClientRole, PROTOCOL_VERSION, ShimRequest, ShimResponse, ShimStatus, StopReason, is_supported,
};

/// The longest wait for a running shim whose socket does not exist yet or was removed.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The socket must be polled, because there is no notification when it appears.
const CONNECT_RETRY_DELAY: Duration = Duration::from_millis(10);

/// A connection to a shim. Dropping it leaves the shim and its instance as they are.
#[derive(Debug)]
pub struct ShimLink {
    lines: Lines<BufReader<OwnedReadHalf>>,
    writer: OwnedWriteHalf,
    /// The shim, when it is our child: kept so that the runtime reaps it.
    _child: Option<Child>,
}

/// The result of reconnecting to an existing instance's shim.
#[derive(Debug)]
pub enum Adoption {
    /// The instance exited, and the shim recorded the exit. No processes remain.
    Exited(ExitRecord),
    /// The shim died without an exit record, or is unreachable or incompatible. Processes may
    /// remain.
    Lost,
    /// The shim responded.
    Running(Box<ShimLink>, ShimStatus),
}

impl ShimLink {
    pub(crate) fn new(stream: UnixStream, child: Option<Child>) -> Self {
        let (reader, writer) = stream.into_split();
        Self { lines: BufReader::new(reader).lines(), writer, _child: child }
    }

    /// Reconnects to an existing shim. An unreadable record counts as missing, because a power cut
    /// can leave empty files.
    ///
    /// Once connected, waits for the response without a timeout: the shim may be swapped out or
    /// blocked on a disk while its instance is healthy.
    pub async fn adopt(directory: &InstanceDirectory) -> Adoption {
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        loop {
            match Self::connect(directory).await {
                Ok((link, status)) => return Adoption::Running(Box::new(link), status),
                Err(error) if error.kind() == io::ErrorKind::Unsupported => return Adoption::Lost,
                Err(_) => {}
            }
            // Check the shim before reading the exit record, which it writes before it exits.
            let start_record = directory.start_record().ok().flatten();
            let shim = start_record.map(|start_record| Process::from(start_record.shim));
            let shim_is_gone = !shim.is_some_and(|shim| shim.is_running());
            match directory.exit_record().ok().flatten() {
                Some(exit) if shim_is_gone => return Adoption::Exited(exit),
                None if shim_is_gone => return Adoption::Lost,
                _ if Instant::now() > deadline => return Adoption::Lost,
                _ => sleep(CONNECT_RETRY_DELAY).await,
            }
        }
    }

    async fn connect(directory: &InstanceDirectory) -> io::Result<(Self, ShimStatus)> {
        let path = ShortPath::new(&directory.socket())?;
        let mut link = Self::new(UnixStream::connect(path.path()).await?, None);
        link.send(&ShimRequest::Hello { protocol: PROTOCOL_VERSION, role: ClientRole::Daemon })
            .await?;
        match link.read_response().await? {
            Some(ShimResponse::Hello { protocol, status }) if is_supported(protocol) => {
                Ok((link, status))
            }
            Some(ShimResponse::Hello { protocol, .. }) => Err(io::Error::new(
                io::ErrorKind::Unsupported,
                format!(
                    "unsupported shim protocol {protocol}; this daemon supports up to \
                     {PROTOCOL_VERSION}"
                ),
            )),
            Some(ShimResponse::Refused { reason }) => {
                Err(io::Error::new(io::ErrorKind::Unsupported, reason))
            }
            Some(ShimResponse::Status { .. }) | None => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }

    /// Returns the shim's next status, or `None` if the connection is closed.
    ///
    /// Cancel safety: nothing is lost when the future is dropped.
    pub async fn next(&mut self) -> Option<ShimStatus> {
        loop {
            match self.read_response().await {
                Ok(Some(ShimResponse::Hello { status, .. } | ShimResponse::Status { status })) => {
                    return Some(status);
                }
                Ok(Some(ShimResponse::Refused { reason })) => {
                    tracing::warn!(reason, "a shim rejected a request");
                }
                Ok(None) | Err(_) => return None,
            }
        }
    }

    /// Requests that the shim stop its instance.
    pub async fn stop(&mut self, reason: StopReason) -> io::Result<()> {
        self.send(&ShimRequest::Stop { grace_ms: None, reason }).await
    }

    /// Acknowledges the instance's exit, so that the shim can exit too.
    pub async fn acknowledge_exit(&mut self) {
        // The shim may have exited already.
        let _ = self.send(&ShimRequest::Forget).await;
    }

    async fn read_response(&mut self) -> io::Result<Option<ShimResponse>> {
        let Some(line) = self.lines.next_line().await? else { return Ok(None) };
        Ok(Some(ShimResponse::parse(&line)?))
    }

    async fn send(&mut self, request: &ShimRequest) -> io::Result<()> {
        let mut line = serde_json::to_vec(request)?;
        line.push(b'\n');
        self.writer.write_all(&line).await
    }
}
