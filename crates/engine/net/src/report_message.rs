//! The frame of the [report exchange](crate::report_exchange).

use std::io;

use synod_base::{Decode, DecodeError, Encode, GroupId, Reader, decode_all};
use synod_peer_identity::ProgressReport;
use tokio::io::AsyncWriteExt;

use crate::dial;
use crate::frame::{PeerFrame, PeerFrameKind};
use crate::frame_reader::PeerFrameReader;
use crate::send_queue::BoxedWriter;

/// A progress report, with the run id of the process that sends it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReportMessage {
    pub(crate) run_id: u64,
    pub(crate) report: ProgressReport,
}

impl ReportMessage {
    pub(crate) fn from_payload(payload: &[u8]) -> io::Result<Self> {
        decode_all(payload).map_err(invalid_data)
    }

    pub(crate) async fn send(&self, writer: &mut BoxedWriter) -> io::Result<()> {
        let mut frame = PeerFrame::from_value(self);
        frame.seal(PeerFrameKind::Report, 0, GroupId::default());
        writer.write_all(&frame.into_vec()).await?;
        writer.flush().await
    }

    pub(crate) async fn receive(
        reader: &mut PeerFrameReader<dial::BoxedReader>,
    ) -> io::Result<Self> {
        Self::from_payload(expect_frame(reader, PeerFrameKind::Report).await?)
    }
}

impl Encode for ReportMessage {
    fn encode(&self, out: &mut Vec<u8>) {
        self.run_id.encode(out);
        self.report.encode(out);
    }
}

impl Decode for ReportMessage {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { run_id: Decode::decode(input)?, report: Decode::decode(input)? })
    }
}

/// Returns the payload of the next frame, which must be of this kind.
pub(crate) async fn expect_frame(
    reader: &mut PeerFrameReader<dial::BoxedReader>,
    kind: PeerFrameKind,
) -> io::Result<&[u8]> {
    let (header, payload) = reader.next().await?;
    if header.kind != kind {
        return Err(invalid_data(format!(
            "received a {:?} frame instead of a {kind:?} frame",
            header.kind
        )));
    }
    Ok(&reader.bytes()[payload])
}

pub(crate) fn invalid_data(message: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.to_string())
}
