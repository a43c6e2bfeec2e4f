//! The frame in which a member sends its [report](crate::report).

use std::io;

use synod_base::{Decode, DecodeError, Encode, GroupId, Reader, decode_all};
use synod_peer_identity::ProgressReport;
use tokio::io::AsyncWriteExt;

use crate::dial;
use crate::frame::{Frame, Kind};
use crate::inbox::Inbox;
use crate::outbox::Writer;

/// A report, and the process that makes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Statement {
    pub(crate) run: u64,
    pub(crate) report: ProgressReport,
}

impl Statement {
    pub(crate) fn read(payload: &[u8]) -> io::Result<Self> {
        decode_all(payload).map_err(invalid)
    }

    pub(crate) async fn send(&self, writer: &mut Writer) -> io::Result<()> {
        let mut frame = Frame::of(self);
        frame.seal(Kind::Statement, 0, GroupId::default());
        writer.write_all(&frame.into_vec()).await?;
        writer.flush().await
    }

    pub(crate) async fn receive(inbox: &mut Inbox<dial::Reader>) -> io::Result<Self> {
        Self::read(next(inbox, Kind::Statement).await?)
    }
}

impl Encode for Statement {
    fn encode(&self, out: &mut Vec<u8>) {
        self.run.encode(out);
        self.report.encode(out);
    }
}

impl Decode for Statement {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { run: Decode::decode(input)?, report: Decode::decode(input)? })
    }
}

/// The payload of the next frame, which must be of this kind.
pub(crate) async fn next(inbox: &mut Inbox<dial::Reader>, kind: Kind) -> io::Result<&[u8]> {
    let (header, payload) = inbox.next().await?;
    if header.kind != kind {
        return Err(invalid(format!("it sent a {:?} in the place of a {kind:?}", header.kind)));
    }
    Ok(&inbox.bytes()[payload])
}

pub(crate) fn invalid(what: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_string())
}
