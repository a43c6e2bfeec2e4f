use super::*;

fn inspect(head: &str) -> Result<RequestHead, BadRequestError> {
    inspect_head(head.as_bytes(), HeadLimits::default())
}

/// Inspects a POST that has these header lines after its `Host`.
fn inspect_post(lines: &str) -> Result<BodyLength, BadRequestError> {
    inspect(&format!("POST / HTTP/1.1\r\nHost: a\r\n{lines}\r\n")).map(|head| head.body)
}

#[test]
fn rejects_ambiguous_lengths() {
    use BadRequestError::{ConflictingLengths, ContentLengthInvalid, TransferEncodingInvalid};
    use BodyLength::{Chunked, Exactly};
    let cases: &[(&str, Result<BodyLength, BadRequestError>)] = &[
        ("", Ok(Exactly(0))),
        ("Content-Length: 2\r\n", Ok(Exactly(2))),
        ("content-length:\t 0002 \t\r\n", Ok(Exactly(2))),
        ("Transfer-Encoding: chunked\r\n", Ok(Chunked)),
        ("Transfer-Encoding:CHUNKED\r\n", Ok(Chunked)),
        ("Content-Length: 2\r\nTransfer-Encoding: chunked\r\n", Err(ConflictingLengths)),
        ("Transfer-Encoding: chunked\r\nContent-Length: 2\r\n", Err(ConflictingLengths)),
        ("Transfer-Encoding: identity, chunked\r\n", Err(TransferEncodingInvalid)),
        ("Transfer-Encoding: chunked, identity\r\n", Err(TransferEncodingInvalid)),
        ("Transfer-Encoding: xchunked\r\n", Err(TransferEncodingInvalid)),
        ("Transfer-Encoding:\r\n", Err(TransferEncodingInvalid)),
        (
            "Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n",
            Err(TransferEncodingInvalid),
        ),
        ("Transfer-Encoding: \x0bchunked\r\n", Err(BadRequestError::HeaderInvalid)),
        ("Transfer-Encoding : chunked\r\n", Err(BadRequestError::HeaderInvalid)),
        ("Content-Length: 2\r\nContent-Length: 2\r\n", Err(ContentLengthInvalid)),
        ("Content-Length: 2, 2\r\n", Err(ContentLengthInvalid)),
        ("Content-Length: +2\r\n", Err(ContentLengthInvalid)),
        ("Content-Length: -1\r\n", Err(ContentLengthInvalid)),
        ("Content-Length: 0x2\r\n", Err(ContentLengthInvalid)),
        ("Content-Length:\r\n", Err(ContentLengthInvalid)),
        ("Content-Length: 99999999999999999999\r\n", Err(ContentLengthInvalid)),
        ("Content-Length: 18446744073709551615\r\n", Err(ContentLengthInvalid)),
        ("X: a\r\n b\r\n", Err(BadRequestError::ObsoleteFold)),
        ("X: a\rb\r\n", Err(BadRequestError::HeaderInvalid)),
        ("X: a\0b\r\n", Err(BadRequestError::HeaderInvalid)),
        ("X: a\nY: b\r\n", Err(BadRequestError::BareLineFeed)),
        (": a\r\n", Err(BadRequestError::HeaderInvalid)),
        ("nocolon\r\n", Err(BadRequestError::HeaderInvalid)),
        ("X: caf\u{e9}\r\n", Ok(Exactly(0))),
        ("Host: a\r\n", Err(BadRequestError::HostRepeated)),
    ];
    for (lines, expected) in cases {
        assert_eq!(inspect_post(lines), *expected, "{lines:?}");
    }
}

#[test]
fn http_1_0_has_no_transfer_encoding() {
    let head = "POST / HTTP/1.0\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n";
    assert_eq!(inspect(head), Err(BadRequestError::TransferEncodingInvalid));
}

#[test]
fn validates_request_line() {
    use BadRequestError::{
        ConnectMethod, Fragment, HostInvalid, HostMismatch, RequestLineInvalid, TargetInvalid,
        VersionUnsupported,
    };
    let cases: &[(&str, Option<BadRequestError>)] = &[
        ("GET / HTTP/1.1", None),
        ("get-it! /x?y=/../%zz HTTP/1.1", None),
        ("OPTIONS * HTTP/1.1", None),
        ("GET http://a/x HTTP/1.1", None),
        ("GET HTTP://A:80?x HTTP/1.1", None),
        ("GET http://b/x HTTP/1.1", Some(HostMismatch)),
        ("GET http://a:81/x HTTP/1.1", Some(HostMismatch)),
        ("GET https://a/ HTTP/1.1", None),
        ("GET https://a:80/ HTTP/1.1", Some(HostMismatch)),
        ("GET http://u@a/x HTTP/1.1", Some(HostInvalid)),
        ("GET http:///x HTTP/1.1", Some(HostInvalid)),
        ("GET ftp://a/ HTTP/1.1", Some(TargetInvalid)),
        ("GET * HTTP/1.1", Some(TargetInvalid)),
        ("GET a HTTP/1.1", Some(TargetInvalid)),
        ("GET /a#f HTTP/1.1", Some(Fragment)),
        ("GET /\u{e9} HTTP/1.1", Some(TargetInvalid)),
        ("GET /\u{7f} HTTP/1.1", Some(TargetInvalid)),
        ("GET  /  HTTP/1.1", Some(RequestLineInvalid)),
        ("GET\t/ HTTP/1.1", Some(RequestLineInvalid)),
        ("GET / HTTP/1.1 ", Some(RequestLineInvalid)),
        ("G(T / HTTP/1.1", Some(RequestLineInvalid)),
        (" / HTTP/1.1", Some(RequestLineInvalid)),
        ("GET /", Some(RequestLineInvalid)),
        ("", Some(RequestLineInvalid)),
        ("GET / http/1.1", Some(RequestLineInvalid)),
        ("GET / HTTP/1.2", Some(VersionUnsupported)),
        ("GET / HTTP/2.0", Some(VersionUnsupported)),
        ("CONNECT a:80 HTTP/1.1", Some(ConnectMethod)),
    ];
    for (line, expected) in cases {
        let actual = inspect(&format!("{line}\r\nHost: a\r\n\r\n")).err();
        assert_eq!(actual, *expected, "{line:?}");
    }
}

#[test]
fn requires_single_valid_host() {
    let host = |lines: &str| inspect(&format!("GET / HTTP/1.1\r\n{lines}\r\n")).err();
    assert_eq!(host(""), Some(BadRequestError::HostMissing));
    assert_eq!(host("Host:\r\n"), Some(BadRequestError::HostInvalid));
    assert_eq!(host("Host: a@b\r\n"), Some(BadRequestError::HostInvalid));
    assert_eq!(host("Host: a:8x\r\n"), Some(BadRequestError::HostInvalid));
    assert_eq!(host("Host: a, b\r\n"), Some(BadRequestError::HostInvalid));
    assert_eq!(host("Host: a\r\nhost: b\r\n"), Some(BadRequestError::HostRepeated));
    assert_eq!(host("Host: [::1]:80\r\n"), None);
}

#[test]
fn upgrades_only_bodyless_websocket_get() {
    let cases = [
        ("GET / HTTP/1.1", "Connection: keep-alive, Upgrade\r\nUpgrade: WebSocket\r\n", true),
        ("GET / HTTP/1.1", "Upgrade: websocket\r\n", false),
        ("GET / HTTP/1.1", "Connection: upgrade\r\nUpgrade: h2c\r\n", false),
        ("GET / HTTP/1.1", "Connection: upgrade\r\nUpgrade: websocket, h2c\r\n", false),
        ("GET / HTTP/1.1", "Connection: upgrade\r\nUpgrade: x\r\nUpgrade: websocket\r\n", false),
        ("POST / HTTP/1.1", "Connection: upgrade\r\nUpgrade: websocket\r\n", false),
        ("GET / HTTP/1.0", "Connection: upgrade\r\nUpgrade: websocket\r\n", false),
        (
            "GET / HTTP/1.1",
            "Connection: upgrade\r\nUpgrade: websocket\r\nContent-Length: 1\r\n",
            false,
        ),
    ];
    for (line, lines, expected) in cases {
        let head = inspect(&format!("{line}\r\nHost: a\r\n{lines}\r\n")).unwrap();
        assert_eq!(head.is_websocket, expected, "{line} {lines:?}");
    }
}

#[test]
fn enforces_limits() {
    let limits = HeadLimits { headers_max: 3, head_size_max: 60 };
    let with_headers = |extra: usize| {
        let lines = "X: y\r\n".repeat(extra);
        inspect_head(format!("GET / HTTP/1.1\r\nHost: a\r\n{lines}\r\n").as_bytes(), limits)
    };
    assert!(with_headers(2).is_ok());
    assert_eq!(with_headers(3), Err(BadRequestError::TooManyHeaders));
    assert_eq!(with_headers(30), Err(BadRequestError::HeadersTooLarge));
}
