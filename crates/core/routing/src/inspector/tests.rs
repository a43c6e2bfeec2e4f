use proptest::prelude::*;

use super::*;

const GET: &str = "GET / HTTP/1.1\r\nHost: a\r\n\r\n";
const POST: &str = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\n\r\nxyz";
const CHUNKED: &str =
    "PUT / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nxyz\r\n0\r\n\r\n";
const UPGRADE: &str =
    "GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";

fn new_inspector() -> Http1Inspector {
    Http1Inspector::new(HeadLimits::default())
}

#[test]
fn releases_pipelined_requests_together() {
    let text = format!("{GET}{POST}\r\n{CHUNKED}{GET}");
    let mut inspector = new_inspector();
    assert_eq!(inspector.inspect(text.as_bytes()), (text.len(), InspectorStatus::NeedMore));
    assert_eq!(inspector.head_count(), 4);
}

#[test]
fn releases_only_complete_heads() {
    let mut inspector = new_inspector();
    for end in 0..GET.len() {
        assert_eq!(inspector.inspect(&GET.as_bytes()[..end]), (0, InspectorStatus::NeedMore));
    }
    assert_eq!(inspector.inspect(GET.as_bytes()), (GET.len(), InspectorStatus::NeedMore));
}

#[test]
fn releases_requests_before_invalid_head() {
    let text = format!("{POST}GET / HTTP/1.1\r\n\r\n{GET}");
    let mut inspector = new_inspector();
    let expected = (POST.len(), InspectorStatus::InvalidHead(BadRequestError::HostMissing));
    assert_eq!(inspector.inspect(text.as_bytes()), expected);
    assert_eq!(
        inspector.inspect(GET.as_bytes()),
        (0, InspectorStatus::InvalidHead(BadRequestError::HostMissing))
    );
}

#[test]
fn withholds_invalid_body() {
    let text = CHUNKED.replace("3\r\nxyz", "zz\r\n");
    let mut inspector = new_inspector();
    let (released, status) = inspector.inspect(text.as_bytes());
    assert_eq!(status, InspectorStatus::InvalidBody(BadRequestError::ChunkMalformed));
    assert!(released <= text.find("zz").unwrap());
}

#[test]
fn holds_bytes_until_upgrade_resolves() {
    let text = format!("{UPGRADE}{GET}");
    let mut declined = new_inspector();
    assert_eq!(
        declined.inspect(text.as_bytes()),
        (UPGRADE.len(), InspectorStatus::AwaitingUpgrade)
    );
    assert_eq!(declined.inspect(GET.as_bytes()), (0, InspectorStatus::AwaitingUpgrade));
    declined.decline_upgrade();
    assert_eq!(declined.inspect(GET.as_bytes()), (GET.len(), InspectorStatus::NeedMore));

    let mut upgraded = new_inspector();
    assert_eq!(
        upgraded.inspect(text.as_bytes()),
        (UPGRADE.len(), InspectorStatus::AwaitingUpgrade)
    );
    upgraded.accept_upgrade();
    assert_eq!(upgraded.inspect(b"\x81\x00\n"), (3, InspectorStatus::NeedMore));
}

#[test]
fn rejects_bare_line_feed_immediately() {
    for text in ["GET / HTTP/1.1\n", "\n", "GET / HTTP/1.1\r\nHost: a\r\n\n"] {
        let expected = (0, InspectorStatus::InvalidHead(BadRequestError::BareLineFeed));
        assert_eq!(new_inspector().inspect(text.as_bytes()), expected, "{text:?}");
    }
}

#[test]
fn rejects_oversized_head() {
    let text = format!("GET / HTTP/1.1\r\nHost: a\r\nX: {}", "y".repeat(70_000));
    let expected = (0, InspectorStatus::InvalidHead(BadRequestError::HeadersTooLarge));
    assert_eq!(new_inspector().inspect(text.as_bytes()), expected);
}

/// Feeds `text` in pieces split at `cuts`. Returns the released bytes and the final status.
fn feed(text: &[u8], cuts: &[usize]) -> (Vec<u8>, InspectorStatus) {
    let mut inspector = new_inspector();
    let (mut released, mut pending, mut status) =
        (Vec::new(), Vec::new(), InspectorStatus::NeedMore);
    let mut cuts: Vec<_> = cuts.iter().map(|cut| cut % (text.len() + 1)).collect();
    cuts.extend([0, text.len()]);
    cuts.sort_unstable();
    for pair in cuts.windows(2) {
        pending.extend_from_slice(&text[pair[0]..pair[1]]);
        let (count, new_status) = inspector.inspect(&pending);
        released.extend(pending.drain(..count));
        status = new_status;
        if matches!(status, InspectorStatus::InvalidHead(_) | InspectorStatus::InvalidBody(_)) {
            break;
        }
    }
    (released, status)
}

proptest! {
    #[test]
    fn result_is_independent_of_read_sizes(
        parts in prop::collection::vec(
            prop::sample::select(vec![GET, POST, CHUNKED, UPGRADE, "\r\n", "X: y\r\n", "\n", "3"]),
            0..6,
        ),
        cuts in prop::collection::vec(any::<usize>(), 0..8),
    ) {
        let text = parts.concat();
        let (whole, verdict) = feed(text.as_bytes(), &[]);
        let (pieces, piecewise) = feed(text.as_bytes(), &cuts);
        prop_assert_eq!(verdict, piecewise);
        // A malformed body is detected mid-chunk, so the amount already released depends on the
        // cuts.
        if !matches!(verdict, InspectorStatus::InvalidBody(_)) {
            prop_assert_eq!(whole, pieces);
        }
    }

    #[test]
    fn handles_arbitrary_bytes(text in prop::collection::vec(any::<u8>(), 0..400)) {
        let (released, _) = new_inspector().inspect(&text);
        prop_assert!(released <= text.len());
    }
}
