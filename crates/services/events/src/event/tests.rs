//! Golden messages based on the examples of CloudEvents 1.0.2: JSON format §3.2, HTTP binding
//! §3.1.4.

use http::{HeaderMap, HeaderName, HeaderValue};
use synod_store::{Bytes, KeyspaceId, Position, Revision, StoredRecord};

use super::{CloudEvent, EventData, EventMessage, InvalidEventError, write_record_json};

const XML_DATA_EVENT: &str = r#"{"specversion":"1.0","time":"2018-04-05T17:31:00Z","type":"com.example.someevent","source":"/mycontext","id":"B234-1234-1234","number":5,"flag":true,"datacontenttype":"application/xml","data":"<much wow=\"xml\"/>"}"#;
const BINARY_DATA_EVENT: &str = r#"{"specversion":"1.0","type":"com.example.someevent","source":"/mycontext","id":"A234","datacontenttype":"application/vnd.apache.thrift.binary","data_base64":"AP9/"}"#;
const JSON_DATA_EVENT: &str = r#"{"specversion":"1.0","id":"7","source":"/orders","type":"order.placed","subject":"order-7","tags":"customer-3, item-4,,item-4","data":{"a": [1, 2.50]}}"#;
const STRING_DATA_EVENT: &str =
    r#"{"specversion":"1.0","id":"8","source":"/orders","type":"t","data":"I'm just a string"}"#;

fn header_map(headers: &[(&str, &str)]) -> HeaderMap {
    let pair = |(name, value): &(&str, &str)| {
        (HeaderName::try_from(*name).unwrap(), HeaderValue::from_str(value).unwrap())
    };
    headers.iter().map(pair).collect()
}

/// Renders an event's sorted headers and its body.
fn render_binary(event: &CloudEvent) -> String {
    let headers = event.headers();
    let mut lines: Vec<_> = headers
        .iter()
        .map(|(name, value)| format!("{name}: {}\n", value.to_str().unwrap()))
        .collect();
    lines.sort();
    format!("{}\n{}", lines.concat(), String::from_utf8_lossy(event.body()))
}

#[test]
fn json_round_trips() {
    for text in [XML_DATA_EVENT, BINARY_DATA_EVENT, JSON_DATA_EVENT, STRING_DATA_EVENT] {
        let event = CloudEvent::from_json(text.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(event.to_json()).unwrap(), text);
    }
}

#[test]
fn binary_mode_round_trips() {
    let xml = "ce-flag: true\nce-id: B234-1234-1234\nce-number: 5\nce-source: /mycontext\nce-specversion: 1.0\n\
               ce-time: 2018-04-05T17:31:00Z\nce-type: com.example.someevent\ncontent-type: application/xml\n\n\
               <much wow=\"xml\"/>";
    // The implied JSON content type becomes explicit in binary mode.
    let string = "ce-id: 8\nce-source: /orders\nce-specversion: 1.0\nce-type: t\ncontent-type: application/json\n\n\
                  \"I'm just a string\"";
    for (text, expected) in [
        (XML_DATA_EVENT, Some(xml)),
        (STRING_DATA_EVENT, Some(string)),
        (BINARY_DATA_EVENT, None),
        (JSON_DATA_EVENT, None),
    ] {
        let event = CloudEvent::from_json(text.as_bytes()).unwrap();
        assert!(
            expected.is_none_or(|expected| render_binary(&event) == expected),
            "{}",
            render_binary(&event)
        );
        let Ok(EventMessage::One(parsed)) = EventMessage::parse(&event.headers(), event.body())
        else {
            panic!("{text}")
        };
        assert_eq!((parsed.data(), parsed.content_type()), (event.data(), event.content_type()));
        for name in
            ["id", "source", "type", "subject", "time", "number", "flag", "tags", "specversion"]
        {
            assert_eq!(parsed.attribute(name), event.attribute(name));
        }
    }
}

#[test]
fn content_type_selects_mode() {
    let read = |content_type: &str, body: &str| {
        EventMessage::parse(&header_map(&[("content-type", content_type)]), body.as_bytes())
    };
    assert!(matches!(
        read("application/CloudEvents+json; charset=UTF-8", JSON_DATA_EVENT),
        Ok(EventMessage::One(_))
    ));
    assert!(
        matches!(read("application/json", JSON_DATA_EVENT), Ok(EventMessage::One(_))),
        "plain JSON is accepted"
    );
    let batch = format!("[{JSON_DATA_EVENT},{XML_DATA_EVENT}]");
    assert!(
        matches!(read("application/json", &batch), Ok(EventMessage::Batch(two)) if two.len() == 2)
    );
    assert!(
        matches!(read("application/cloudevents-batch+json", &batch), Ok(EventMessage::Batch(two)) if two.len() == 2)
    );
    assert!(
        matches!(read("application/cloudevents-batch+json", "[]"), Ok(EventMessage::Batch(none)) if none.is_empty())
    );
    let avro = read("application/cloudevents+avro", JSON_DATA_EVENT).unwrap_err().to_string();
    assert!(avro.contains("application/cloudevents+json"), "{avro}");
    let plain = read("text/plain", JSON_DATA_EVENT).unwrap_err().to_string();
    assert!(plain.contains("ce-specversion"), "{plain}");
}

#[test]
fn data_defaults_to_binary() {
    let event = |content_type: &str, body: &[u8]| {
        CloudEvent::new("1", "/a", "t")
            .unwrap()
            .with_data(content_type, body)
            .map(|event| event.data().clone())
    };
    assert!(matches!(event("text/plain", b"hello"), Ok(EventData::Text(_))));
    assert!(matches!(event("text/plain; charset=\"UTF-8\"", b"hello"), Ok(EventData::Text(_))));
    assert!(matches!(event("text/plain; charset=latin1", b"hello"), Ok(EventData::Binary(_))));
    assert!(matches!(event("text/plain", b"\xff"), Ok(EventData::Binary(_))));
    assert!(matches!(event("image/png", b"hello"), Ok(EventData::Binary(_))));
    assert!(matches!(event("application/problem+json", b" {} "), Ok(EventData::Json(_))));
    assert!(matches!(event("application/json", b""), Ok(EventData::None)));
    assert!(event("application/json", b"{").unwrap_err().to_string().contains("JSON"));
}

#[test]
fn rejects_invalid_events_with_hint() {
    let event = |members: &str| {
        format!(r#"{{"specversion":"1.0","id":"1","source":"/a","type":"t"{members}}}"#)
    };
    for (text, words) in [
        (r#"{"id":"1","source":"/a","type":"t"}"#.into(), ["specversion", "missing"]),
        (
            r#"{"specversion":"0.3","id":"1","source":"/a","type":"t"}"#.into(),
            ["specversion", "1.0"],
        ),
        (r#"{"specversion":"1.0","id":"1","source":"/a"}"#.into(), ["`type`", "order.placed"]),
        (r#"{"specversion":"1.0","id":null,"source":"/a","type":"t"}"#.into(), ["`id`", "missing"]),
        (r#"{"specversion":"1.0","id":7,"source":"/a","type":"t"}"#.into(), ["`id`", "quotes"]),
        (r#"{"specversion":"1.0","id":"","source":"/a","type":"t"}"#.into(), ["`id`", "empty"]),
        (r#"{"specversion":"1.0","id":"1","source":"a b","type":"t"}"#.into(), ["`source`", "%20"]),
        (event(r#","id":"2""#), ["`id`", "twice"]),
        (event(r#","specversion":"1.0""#), ["`specversion`", "twice"]),
        (event(r#","time":"today""#), ["`time`", "RFC 3339"]),
        (event(r#","dataschema":"v1""#), ["`dataschema`", "URI"]),
        (event(r#","orderId":"2""#), ["`orderId`", "a to z"]),
        (event(r#","order":{"id":2}"#), ["`order`", "`data`"]),
        (event(r#","big":5000000000"#), ["`big`", "quotes"]),
        (event(r#","part":1.5"#), ["`part`", "quotes"]),
        (event(r#","line":"a\nb""#), ["`line`", "U+000A"]),
        (event(r#","data":1,"data_base64":"AA==""#), ["data", "leave out"]),
        (event(r#","data_base64":"AA""#), ["base64", "padding"]),
        (event(r#","datacontenttype":"text/plain","data":{}"#), ["datacontenttype", "data_base64"]),
        (event(r#","datacontenttype":"json""#), ["datacontenttype", "application/json"]),
        (event(","), ["JSON object", "column"]),
        ("[]".into(), ["JSON object", "column"]),
    ] {
        let error = CloudEvent::from_json(text.as_bytes()).expect_err(&text).to_string();
        assert!(words.iter().all(|word| error.contains(word)), "{text}: {error}");
    }
    let batch = format!("[{JSON_DATA_EVENT},{{}}]");
    let error = CloudEvent::batch_from_json(batch.as_bytes()).unwrap_err().to_string();
    assert!(error.starts_with("event 2 of the batch: attributes `specversion`, `id`"), "{error}");
    let invalid_headers = header_map(&[("ce-specversion", "1.0"), ("ce-my-id", "1")]);
    assert!(
        CloudEvent::from_headers(&invalid_headers, b"")
            .unwrap_err()
            .to_string()
            .contains("`my-id`")
    );
}

#[test]
fn record_round_trip_adds_position() {
    let to_stored = |event: &CloudEvent| StoredRecord {
        keyspace: KeyspaceId::new(2),
        stream: event.stream().into(),
        revision: Revision::new(3),
        position: Position::new(12),
        prev_position: Position::new(4),
        time: synod_base::Time::from_nanos(1_766_547_000_123_456_789),
        record: event.to_record(),
    };
    let event =
        CloudEvent::from_json(JSON_DATA_EVENT.as_bytes()).unwrap().with("position", "99").unwrap();
    let stored = to_stored(&event);
    let record = &stored.record;
    assert_eq!(stored.stream, Bytes::from("order-7"));
    assert_eq!(record.kind, Bytes::from("order.placed"));
    assert_eq!(record.tags, ["order-7", "customer-3", "item-4"].map(Bytes::from));
    assert_eq!(record.dedup_key, Some(Bytes::from("/orders\x007")));
    assert_eq!(record.body, Bytes::from(JSON_DATA_EVENT));

    let mut text = Vec::new();
    assert!(write_record_json(&stored, &mut text));
    let prefix = r#"{"specversion":"1.0","time":"2025-12-24T03:30:00.123456Z","position":"12","revision":"3","id":"7""#;
    assert!(text.starts_with(prefix.as_bytes()), "{}", String::from_utf8_lossy(&text));
    let from_json = CloudEvent::from_json(&text).unwrap();
    let from_record = CloudEvent::from_record(&stored).unwrap();
    for name in ["time", "position", "revision", "subject", "id"] {
        assert_eq!(from_json.attribute(name), from_record.attribute(name));
    }

    let with_time = to_stored(&CloudEvent::from_json(XML_DATA_EVENT.as_bytes()).unwrap());
    assert_eq!(with_time.stream, Bytes::from("/mycontext"));
    text.clear();
    assert!(write_record_json(&with_time, &mut text));
    assert_eq!(
        CloudEvent::from_json(&text).unwrap().attribute("time").unwrap(),
        "2018-04-05T17:31:00Z"
    );

    let other = StoredRecord { record: synod_store::StreamRecord::default(), ..with_time };
    assert!(!write_record_json(&other, &mut text) && CloudEvent::from_record(&other).is_err());
}

fn parse_with_members(members: &str) -> Result<CloudEvent, InvalidEventError> {
    let json = format!(r#"{{"specversion":"1.0","id":"1","source":"/a","type":"t"{members}}}"#);
    CloudEvent::from_json(json.as_bytes())
}

#[test]
fn attributes_are_counted_before_any_is_decoded() {
    let extensions =
        |count, value| (0..count).map(|n| format!(r#","x{n}":{value}"#)).collect::<String>();
    assert_eq!(
        parse_with_members(&extensions(62, "{}")),
        Err(InvalidEventError::TooManyAttributes)
    );
    assert!(parse_with_members(&extensions(100, "null")).is_ok());

    let largest = parse_with_members(&extensions(61, "1")).unwrap();
    assert_eq!(largest.check_size(), Ok(()));
    let added = r#","time":"2018-04-05T17:31:00Z","position":"1","revision":"1","data":1"#;
    assert!(
        parse_with_members(&(extensions(61, "1") + added)).is_ok(),
        "as stored in a dead letter"
    );
    let headers = largest.with("more", "1").unwrap().headers();
    assert_eq!(CloudEvent::from_headers(&headers, b""), Err(InvalidEventError::TooManyAttributes));
}

#[test]
fn tags_are_collected_only_until_the_limit_is_exceeded() {
    let words: Vec<_> = (0..3000).map(|n| n.to_string()).collect();
    let event = parse_with_members("").unwrap().with("tags", words.join(",")).unwrap();
    assert_eq!(event.to_record().tags.len(), 17);
}

#[test]
fn numbers_are_tags_too() {
    let event = parse_with_members(r#","tags":7,"correlationid":8"#).unwrap();
    assert_eq!(event.to_record().tags, ["7", "8"].map(Bytes::from));
}

#[test]
fn null_is_data_only_in_json() {
    for (members, body) in [
        (r#","data":null"#, "null"),
        (r#","data":null,"data_base64":"aGk=""#, "hi"),
        (r#","data":null,"datacontenttype":"text/plain""#, ""),
    ] {
        assert_eq!(parse_with_members(members).unwrap().body(), body.as_bytes());
    }
}
