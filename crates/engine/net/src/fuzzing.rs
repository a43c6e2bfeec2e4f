//! What a stranger may send before anything is known of them, for `cargo xtask fuzz`.

use synod_base::{ClusterId, GroupId, MemberId, decode_all, encode_to_vec};
use synod_crypto::MemberIdentity;
use synod_peer_identity::{Incarnation, MemberProgress, ProgressReport, RollbackError};

use crate::frame::{Frame, HEADER_BYTES, Header, Kind, PAYLOAD_BYTES_MAX};
use crate::hello::{Hello, Refusal, Welcome, decode_answer, encode_answer};
use crate::statement::Statement;

/// One of each kind.
#[must_use]
pub fn samples() -> Vec<Vec<u8>> {
    let member = MemberId::new(7);
    let incarnation = Incarnation::new(7);
    let from = Some((MemberIdentity { cluster: ClusterId::new(7), member }, incarnation));
    let to = Some((member, Some(incarnation)));
    let hello = encode_to_vec(&Hello { from, to, feature_level: 1 });
    let mut frame = Frame::new();
    frame.copy(&hello);
    frame.seal(Kind::Hello, 0, GroupId::default());
    let reach = MemberProgress::default();
    let report = ProgressReport {
        progress: reach,
        watermarks: vec![(member, reach)],
        voters: vec![MemberId::new(1)],
        removed: vec![MemberId::new(3)],
    };
    vec![
        frame.into_vec(),
        hello,
        encode_answer(&Ok(Welcome { incarnation, feature_level: 1 })),
        encode_answer(&Err(Refusal::Removed(member))),
        encode_answer(&Err(Refusal::Replaced(member))),
        encode_answer(&Err(Refusal::Unfit("reason".into()))),
        encode_answer(&Err(Refusal::GoneBack(RollbackError {
            member,
            actual: reach,
            expected: reach,
        }))),
        encode_answer(&Err(Refusal::Twice(member))),
        encode_to_vec(&Statement { run: 7, report }),
    ]
}

/// Reads the bytes as each of them.
///
/// # Panics
/// When what was read would be written otherwise.
pub fn read(bytes: &[u8]) {
    if let Some((header, payload)) = bytes.split_first_chunk::<HEADER_BYTES>()
        && let Ok(header) = Header::parse(header, PAYLOAD_BYTES_MAX)
    {
        let _ = header.check(payload);
    }
    if let Ok(hello) = decode_all::<Hello>(bytes) {
        assert!(encode_to_vec(&hello) == bytes, "{hello:?} has other bytes");
    }
    if let Ok(statement) = Statement::read(bytes) {
        assert!(encode_to_vec(&statement) == bytes, "{statement:?} has other bytes");
    }
    if let Ok(answer) = decode_answer(bytes) {
        assert!(encode_answer(&answer) == bytes, "{answer:?} has other bytes");
    }
}
