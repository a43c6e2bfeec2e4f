//! Fuzzes the gateway's HTTP/1.1 validation.

use synod_routing::{
    HeadLimits, Http1Inspector, InspectorStatus, RequestHost, TraceContext, normalize,
};

use crate::target::FuzzTarget;

const SAMPLES: [&str; 6] = [
    "GET /a/./b/../%7Ec?q=1 HTTP/1.1\r\nHost: shop.localhost:8080\r\nAccept: */*\r\n\r\n",
    "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nhelloGET / HTTP/1.1\r\nHost: a\r\n\r\n",
    "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n5;x=y\r\nhello\r\n0\r\nA: b\r\n\r\n",
    "GET /ws HTTP/1.1\r\nHost: [::1]:80\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n",
    "OPTIONS * HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n",
    "GET / HTTP/1.1\r\nHost: a\r\nTraceparent: 00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01\r\n\r\n",
];

pub(crate) const TARGET: FuzzTarget = FuzzTarget {
    name: "gateway",
    samples: || SAMPLES.iter().map(|sample| sample.as_bytes().to_vec()).collect(),
    run: |bytes| {
        // The result must not depend on how the bytes are split into reads.
        let whole = inspect(bytes, bytes.len().max(1));
        assert_eq!(inspect(bytes, 1), whole, "byte by byte");
        assert_eq!(inspect(bytes, 7), whole, "seven bytes at a time");
        let text = String::from_utf8_lossy(bytes);
        for word in text.split_ascii_whitespace() {
            let _ = RequestHost::parse(word);
            if let Some(context) = TraceContext::parse(word.as_bytes()) {
                assert_eq!(
                    TraceContext::parse(&context.header()),
                    Some(context),
                    "traceparent should round-trip"
                );
            }
            if let Ok(path) = normalize(word) {
                assert_eq!(
                    normalize(&path).as_deref(),
                    Ok(&*path),
                    "normalize should be idempotent"
                );
            }
        }
    },
    heap_per_byte: 64,
    heap_base: 64 << 10,
};

/// Feeds `bytes` in chunks of `len`. Returns the number released, and the status that stopped the
/// inspector, if any. The number is 0 for a malformed body, where it depends on the chunk size.
fn inspect(bytes: &[u8], len: usize) -> (usize, Option<InspectorStatus>) {
    let mut inspector = Http1Inspector::new(HeadLimits::default());
    let mut released = 0;
    for end in (len..bytes.len() + len).step_by(len) {
        let (count, status) = inspector.inspect(&bytes[released..end.min(bytes.len())]);
        released += count;
        match status {
            InspectorStatus::NeedMore => {}
            InspectorStatus::InvalidBody(_) => return (0, Some(status)),
            InspectorStatus::AwaitingUpgrade | InspectorStatus::InvalidHead(_) => {
                return (released, Some(status));
            }
        }
    }
    (released, None)
}
