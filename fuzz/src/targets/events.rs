//! Fuzzes the CloudEvents that publishers send.

use http::{HeaderMap, HeaderName, HeaderValue};
use synod_events::{CloudEvent, EventMessage};

use crate::target::FuzzTarget;

const JSON_EVENT: &str = r#"{"specversion":"1.0","time":"2018-04-05T17:31:00.5+01:00","id":"1","source":"/a","type":"t","subject":"s","tags":"a,b","number":-5,"flag":true,"none":null,"data":{"a":[1,"\u20ac"]}}"#;
const JSON_EVENT_WITH_BASE64: &str =
    r#"{"specversion":"1.0","id":"1","source":"/a","type":"t","data_base64":"AP9/"}"#;
const BINARY_MODE_MESSAGE: &str = "content-type: text/plain; charset=utf-8\nce-specversion: 1.0\nce-id: \"a\\\"b\"\n\
                      ce-source: /a\nce-type: %E2%82%AC\n\nbody";

pub(crate) const TARGET: FuzzTarget = FuzzTarget {
    name: "events",
    samples: || {
        let batch = format!(
            "content-type: application/cloudevents-batch+json\n\n\
             [{JSON_EVENT},{JSON_EVENT_WITH_BASE64}]"
        );
        let one = format!("content-type: application/cloudevents+json\n\n{JSON_EVENT}");
        vec![one.into(), batch.into(), BINARY_MODE_MESSAGE.into()]
    },
    run: |bytes| {
        let (headers, body) = split(bytes);
        match EventMessage::parse(&headers, body) {
            Ok(EventMessage::One(event)) => assert_round_trips(&event),
            Ok(EventMessage::Batch(events)) => events.iter().for_each(assert_round_trips),
            Err(_) => {}
        }
    },
    heap_per_byte: 128,
    heap_base: 16 << 10,
};

/// Splits the input at its first empty line into headers and body.
fn split(bytes: &[u8]) -> (HeaderMap, &[u8]) {
    let end = bytes.windows(2).position(|pair| pair == b"\n\n").unwrap_or(bytes.len());
    let line = |line: &[u8]| {
        let colon = line.iter().position(|byte| *byte == b':')?;
        let name = HeaderName::from_bytes(&line[..colon]).ok()?;
        Some((name, HeaderValue::from_bytes(line[colon + 1..].trim_ascii()).ok()?))
    };
    let headers = bytes[..end].split(|byte| *byte == b'\n').filter_map(line).collect();
    (headers, bytes.get(end + 2..).unwrap_or_default())
}

/// Asserts that the event round-trips through the JSON and binary modes.
fn assert_round_trips(event: &CloudEvent) {
    let json = event.to_json();
    let reparsed = CloudEvent::from_json(&json).expect("parse the event's JSON");
    assert!(reparsed.to_json() == json, "the event's JSON should round-trip");
    let binary = CloudEvent::from_headers(&event.headers(), event.body())
        .expect("parse the event's headers");
    assert_eq!(
        (binary.id(), binary.stream(), binary.body()),
        (event.id(), event.stream(), event.body())
    );
}
