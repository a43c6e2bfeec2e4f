//! The `cargo xtask fuzz` target for input from unauthenticated peers.

use synod_base::{ClusterId, GroupId, MemberId, decode_all, encode_to_vec};
use synod_crypto::MemberIdentity;
use synod_peer_identity::{Incarnation, MemberProgress, ProgressReport, RollbackError};

use crate::frame::{HEADER_BYTES, PAYLOAD_BYTES_MAX, PeerFrame, PeerFrameHeader, PeerFrameKind};
use crate::handshake::{
    HandshakeRejection, PeerHello, PeerWelcome, decode_response, encode_response,
};
use crate::report_message::ReportMessage;

/// Returns one encoded sample of each message type.
#[must_use]
pub fn samples() -> Vec<Vec<u8>> {
    let member = MemberId::new(7);
    let incarnation = Incarnation::new(7);
    let from = Some((MemberIdentity { cluster: ClusterId::new(7), member }, incarnation));
    let to = Some((member, Some(incarnation)));
    let hello = encode_to_vec(&PeerHello { from, to, feature_level: 1 });
    let mut frame = PeerFrame::new();
    frame.extend_from_slice(&hello);
    frame.seal(PeerFrameKind::Hello, 0, GroupId::default());
    let progress = MemberProgress::default();
    let report = ProgressReport {
        progress,
        watermarks: vec![(member, progress)],
        voters: vec![MemberId::new(1)],
        removed: vec![MemberId::new(3)],
    };
    vec![
        frame.into_vec(),
        hello,
        encode_response(&Ok(PeerWelcome { incarnation, feature_level: 1 })),
        encode_response(&Err(HandshakeRejection::Removed(member))),
        encode_response(&Err(HandshakeRejection::Replaced(member))),
        encode_response(&Err(HandshakeRejection::Other("reason".into()))),
        encode_response(&Err(HandshakeRejection::RolledBack(RollbackError {
            member,
            actual: progress,
            expected: progress,
        }))),
        encode_response(&Err(HandshakeRejection::Cloned(member))),
        encode_to_vec(&ReportMessage { run_id: 7, report }),
    ]
}

/// Decodes the bytes as each message type.
///
/// # Panics
/// Panics if a decoded message encodes to different bytes.
pub fn read(bytes: &[u8]) {
    if let Some((header, payload)) = bytes.split_first_chunk::<HEADER_BYTES>()
        && let Ok(header) = PeerFrameHeader::parse(header, PAYLOAD_BYTES_MAX)
    {
        let _ = header.verify_checksum(payload);
    }
    if let Ok(hello) = decode_all::<PeerHello>(bytes) {
        assert!(encode_to_vec(&hello) == bytes, "{hello:?} does not round-trip");
    }
    if let Ok(report) = ReportMessage::from_payload(bytes) {
        assert!(encode_to_vec(&report) == bytes, "{report:?} does not round-trip");
    }
    if let Ok(response) = decode_response(bytes) {
        assert!(encode_response(&response) == bytes, "{response:?} does not round-trip");
    }
}
