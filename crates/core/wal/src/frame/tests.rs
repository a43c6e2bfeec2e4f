use super::*;

fn codec() -> FrameCodec {
    FrameCodec::segment(ClusterId::new(0x51), 3)
}

fn entry(payload: &[u8]) -> Vec<u8> {
    let head = FrameHeader {
        kind: FrameKind::Entry,
        group: GroupId::new(1),
        batch_start: 64,
        index: LogIndex::new(9),
        term: Term::new(2),
    };
    let mut out = Vec::new();
    let sum = codec().encode_chained(
        &mut out,
        128,
        ChainState { chain: 0xfeed, hard_state_count: 5 },
        &head,
        |out| {
            out.extend_from_slice(payload);
        },
    );
    assert_eq!(out[..8], sum.to_le_bytes());
    out
}

#[test]
fn golden_bytes() {
    #[rustfmt::skip]
    let body = [
        3, 0, 0, 0, 3, 1, 5, 0, // len, kind, version, states
        1, 0, 0, 0, 64, 0, 0, 0, // group, batch
        9, 0, 0, 0, 0, 0, 0, 0, // index
        2, 0, 0, 0, 0, 0, 0, 0, // term
        0xed, 0xfe, 0, 0, 0, 0, 0, 0, // chain
        b'a', b'b', b'c', 0, 0, 0, 0, 0, // payload, padding
    ];
    let frame = entry(b"abc");
    assert_eq!(frame[8..], body);
    assert_eq!(frame[..8], [129, 124, 99, 108, 174, 80, 67, 41], "checksum");
}

#[test]
fn decodes_only_at_original_location() {
    let bytes = entry(b"abc");
    let frame = codec().decode(&bytes, 128).expect("intact");
    assert_eq!((frame.payload, frame.end, frame.head.batch_start), (&b"abc"[..], 56, 64));
    assert_eq!((frame.chain, frame.hard_state_count), (0xfeed, 5));
    assert_eq!(codec().decode(&bytes, 136), Err(FrameDecodeError::Corrupt), "another offset");
    let elsewhere = [
        FrameCodec::segment(ClusterId::new(0x51), 4),
        FrameCodec::segment(ClusterId::new(0x52), 3),
        FrameCodec::snapshot(ClusterId::new(0x51), LogIndex::new(3)),
        FrameCodec::ring(ClusterId::new(0x51)),
    ];
    for other in elsewhere {
        assert_eq!(other.decode(&bytes, 128), Err(FrameDecodeError::Corrupt), "{other:?}");
    }
}

#[test]
fn detects_bit_flips_and_truncation() {
    let bytes = entry(b"abc");
    for bit in 0..bytes.len() * 8 {
        let mut flipped = bytes.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(codec().decode(&flipped, 128), Err(FrameDecodeError::Corrupt), "bit {bit}");
    }
    for cut in 1..bytes.len() {
        let error = codec().decode(&bytes[..cut], 128).expect_err("cut");
        assert_eq!(error, FrameDecodeError::Corrupt, "cut at {cut}");
    }
}

#[test]
fn reports_blank_and_unsupported_frames() {
    assert_eq!(codec().decode(&[], 128), Err(FrameDecodeError::Blank));
    assert_eq!(codec().decode(&[0; 99], 128), Err(FrameDecodeError::Blank));
    let mut newer = entry(b"abc");
    newer[13] = 2;
    let sum = checksum(codec().seed(128), &newer[8..]);
    newer[..8].copy_from_slice(&sum.to_le_bytes());
    assert_eq!(
        codec().decode(&newer, 128),
        Err(FrameDecodeError::Unsupported { kind: 3, version: 2 })
    );
}
