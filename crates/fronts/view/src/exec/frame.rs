//! The frames of a remote command: a tag byte, a 32-bit length and a payload.

use std::collections::BTreeMap;
use std::io;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::ExecTarget;

/// The value of the `Upgrade` header.
pub const EXEC_PROTOCOL: &str = "synod-exec/1";
/// The number of `Stdin` frames that may be unacknowledged. Without a limit, input that the command
/// does not read would block signals.
pub const INPUT_WINDOW: usize = 16;
const PAYLOAD_BYTES_MAX: u32 = 4 << 20;

const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const JSON: u8 = 3;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecStart {
    pub target: ExecTarget,
    pub program: String,
    pub args: Vec<String>,
    /// The caller's `TERM` and `COLORTERM`.
    pub terminal_variables: BTreeMap<String, String>,
    /// Columns and rows, if the command gets a terminal.
    pub terminal_size: Option<(u16, u16)>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ExecFrame {
    /// The client's first frame.
    Start(ExecStart),
    /// An empty frame ends the input.
    Stdin(Vec<u8>),
    Signal(i32),
    Resize(u16, u16),
    StdinAck,
    Stdout(Vec<u8>),
    Stderr(Vec<u8>),
    /// The node's last frame. `error` is set if the program did not start.
    Exit {
        code: u8,
        error: Option<String>,
    },
    /// The node's only frame if the target has no environment.
    NotFound(String),
}

impl ExecFrame {
    /// Not cancel safe.
    pub async fn read(from: &mut (dyn AsyncRead + Send + Unpin)) -> io::Result<Self> {
        let (tag, length) = (from.read_u8().await?, from.read_u32().await?);
        if length > PAYLOAD_BYTES_MAX {
            return Err(io::Error::other("the frame is too large"));
        }
        let mut payload = vec![0; length as usize];
        from.read_exact(&mut payload).await?;
        Ok(match tag {
            STDIN => Self::Stdin(payload),
            STDOUT => Self::Stdout(payload),
            STDERR => Self::Stderr(payload),
            _ => serde_json::from_slice(&payload)?,
        })
    }

    pub async fn write(self, to: &mut (dyn AsyncWrite + Send + Unpin)) -> io::Result<()> {
        let (tag, payload) = match self {
            Self::Stdin(bytes) => (STDIN, bytes),
            Self::Stdout(bytes) => (STDOUT, bytes),
            Self::Stderr(bytes) => (STDERR, bytes),
            other => (JSON, serde_json::to_vec(&other)?),
        };
        let length = u32::try_from(payload.len()).map_err(io::Error::other)?;
        to.write_all(&[&[tag][..], &length.to_be_bytes(), &payload].concat()).await?;
        to.flush().await
    }
}
