use h2::server::SendResponse;
use http::{HeaderValue, Response};
use tokio::net::TcpListener;

use super::*;

/// An optional response message and the gRPC status.
type MockResponse = (Option<&'static [u8]>, &'static str);

fn send_response(mut respond: SendResponse<Bytes>, (message, status): MockResponse) {
    let head = Response::builder().header(header::CONTENT_TYPE, "application/grpc");
    let Some(message) = message else {
        // A "trailers-only" response.
        let head = head.header("grpc-status", status).header("grpc-message", "why");
        respond.send_response(head.body(()).unwrap(), true).unwrap();
        return;
    };
    let mut stream = respond.send_response(head.body(()).unwrap(), false).unwrap();
    stream.send_data(Bytes::from_static(message), false).unwrap();
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static(status));
    stream.send_trailers(trailers).unwrap();
}

/// Probes a server that sends `response`. Returns the result and the request that the server
/// received.
async fn check_mock(
    service: &str,
    response: MockResponse,
) -> (Result<(), String>, (String, Vec<u8>)) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let serving = tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        let mut connection = h2::server::handshake(stream).await.unwrap();
        let (request, respond) = connection.accept().await.unwrap().unwrap();
        let (head, mut body) = request.into_parts();
        let reading = async {
            let mut request_body = Vec::new();
            while let Some(chunk) = body.data().await {
                request_body.extend_from_slice(&chunk.unwrap());
            }
            send_response(respond, response);
            request_body
        };
        let driving = async { while connection.accept().await.is_some() {} };
        let (request_body, ()) = tokio::join!(reading, driving);
        (format!("{} {}", head.method, head.uri.path()), request_body)
    });
    let stream = TcpStream::connect(address).await.unwrap();
    let result = check(stream, address.port(), service).await.map_err(|error| error.text);
    (result, serving.await.unwrap())
}

#[tokio::test]
async fn follows_health_protocol() {
    let (result, (call, request_body)) =
        check_mock("shop.Orders", (Some(&[0, 0, 0, 0, 2, 8, 1]), "0")).await;
    assert_eq!((result, call.as_str()), (Ok(()), "POST /grpc.health.v1.Health/Check"));
    assert_eq!(request_body, b"\0\0\0\0\x0d\x0a\x0bshop.Orders");

    let (result, (_, request_body)) = check_mock("", (Some(&[0, 0, 0, 0, 2, 8, 2]), "0")).await;
    assert_eq!(
        (result.unwrap_err().as_str(), &*request_body),
        ("returned NOT_SERVING", &[0; 5][..])
    );
    for (response, expected) in [
        // Fields that have their default are not sent: UNKNOWN.
        ((Some(&[0, 0, 0, 0, 0][..]), "0"), "returned UNKNOWN"),
        ((None, "5"), "does not know service \"x\""),
        ((None, "12"), "has no health service"),
        ((None, "14"), "returned gRPC status 14 why"),
    ] {
        assert_eq!(check_mock("x", response).await.0.unwrap_err(), expected);
    }
}

#[tokio::test]
async fn reports_non_http2_server() {
    use tokio::io::AsyncWriteExt;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let serving = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
        stream
    };
    let probing = async {
        let stream = TcpStream::connect(address).await.unwrap();
        check(stream, address.port(), "").await
    };
    let (_stream, result) = tokio::join!(serving, probing);
    let text = result.unwrap_err().text;
    assert!(text.starts_with("got no HTTP/2 response: "), "{text}");
}
