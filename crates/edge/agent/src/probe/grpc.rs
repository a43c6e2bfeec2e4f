//! The standard health service of gRPC, `grpc.health.v1.Health`.

use std::future::pending;

use bytes::{BufMut, Bytes, BytesMut};
use http::{HeaderMap, Request, StatusCode, header};
use prost::Message;
use synod_http_client::ByteStream;
use tokio::net::TcpStream;

use super::target::HealthCheckError;

/// The maximum response size that is read. The expected message has two bytes.
const RESPONSE_BYTES_MAX: usize = 4096;
/// The size of a message's prefix: a compression flag and a four-byte length.
const PREFIX_BYTES: usize = 5;

#[derive(Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(Message)]
struct HealthCheckResponse {
    #[prost(enumeration = "ServingStatus", tag = "1")]
    status: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
enum ServingStatus {
    Unknown = 0,
    Serving = 1,
    NotServing = 2,
    ServiceUnknown = 3,
}

/// Checks the health of `service`, or of the whole server if the name is empty.
pub(super) async fn check(
    stream: TcpStream,
    port: u16,
    service: &str,
) -> Result<(), HealthCheckError> {
    call(Box::new(stream), &format!("http://localhost:{port}"), service).await
}

/// Checks the health of `service` at `origin`, such as `https://host:port`, over a connected stream.
///
/// # Errors
/// Returns the reason if the service is not serving.
pub async fn check_grpc_health(
    stream: Box<dyn ByteStream>,
    origin: &str,
    service: &str,
) -> Result<(), String> {
    call(stream, origin, service).await.map_err(|error| error.text)
}

async fn call(
    stream: Box<dyn ByteStream>,
    origin: &str,
    service: &str,
) -> Result<(), HealthCheckError> {
    let request = request(origin)
        .map_err(|error| HealthCheckError::no_response(format!("failed: {error}")))?;
    let (mut client, connection) = h2::client::handshake(stream).await.map_err(transport_error)?;
    let call = async {
        let message = frame(&HealthCheckRequest { service: service.to_owned() });
        client = client.ready().await?;
        let (response, mut body) = client.send_request(request, false)?;
        body.send_data(message, true)?;
        let (head, mut body) = response.await?.into_parts();
        let mut received = BytesMut::new();
        while let Some(chunk) = body.data().await {
            let chunk = chunk?;
            body.flow_control().release_capacity(chunk.len())?;
            if received.len() + chunk.len() > RESPONSE_BYTES_MAX {
                break;
            }
            received.extend_from_slice(&chunk);
        }
        // A response without a message carries the status in its headers.
        let trailers = match head.headers.contains_key("grpc-status") {
            true => head.headers,
            false => body.trailers().await?.unwrap_or_default(),
        };
        Ok::<_, h2::Error>((head.status, received.freeze(), trailers))
    };
    // If the connection closes, the call reports the error.
    let driving = async {
        let _ = connection.await;
        pending::<()>().await;
    };
    let received = tokio::select! {
        biased;
        received = call => received,
        () = driving => unreachable!("driving never ends"),
    };
    let (status, received, trailers) = received.map_err(transport_error)?;
    interpret_response(status, &received, &trailers, service).map_err(HealthCheckError::unhealthy)
}

fn request(origin: &str) -> http::Result<Request<()>> {
    let uri = format!("{origin}/grpc.health.v1.Health/Check");
    Request::post(uri)
        .header(header::CONTENT_TYPE, "application/grpc")
        .header(header::TE, "trailers")
        .header(header::USER_AGENT, "synod-probe")
        .header("traceparent", super::unsampled_traceparent())
        .body(())
}

fn frame(message: &HealthCheckRequest) -> Bytes {
    let length = message.encoded_len();
    let mut bytes = BytesMut::with_capacity(PREFIX_BYTES + length);
    bytes.put_u8(0);
    bytes.put_u32(u32::try_from(length).expect("a service name is short"));
    message.encode(&mut bytes).expect("the buffer has enough capacity");
    bytes.freeze()
}

/// Interprets a response according to the health checking protocol and gRPC's status codes.
fn interpret_response(
    status: StatusCode,
    response: &[u8],
    trailers: &HeaderMap,
    service: &str,
) -> Result<(), String> {
    let text = |name| trailers.get(name).and_then(|value| value.to_str().ok());
    match text("grpc-status") {
        Some("0") => {}
        Some("5") => return Err(format!("does not know service {service:?}")),
        Some("12") => return Err("has no health service".to_owned()),
        Some(code) => {
            let message = text("grpc-message").unwrap_or_default();
            return Err(format!("returned gRPC status {code} {message}").trim_end().to_owned());
        }
        None => return Err(format!("returned HTTP {} without a gRPC status", status.as_u16())),
    }
    let message = response.get(PREFIX_BYTES..).unwrap_or_default();
    match HealthCheckResponse::decode(message).map(|response| response.status()) {
        Ok(ServingStatus::Serving) => Ok(()),
        Ok(ServingStatus::NotServing) => Err("returned NOT_SERVING".to_owned()),
        Ok(ServingStatus::ServiceUnknown) => Err(format!("does not know service {service:?}")),
        Ok(ServingStatus::Unknown) => Err("returned UNKNOWN".to_owned()),
        Err(_) => Err("returned an invalid health response".to_owned()),
    }
}

#[expect(clippy::needless_pass_by_value, reason = "used with `map_err`")]
fn transport_error(error: h2::Error) -> HealthCheckError {
    let to_error =
        if error.is_io() { HealthCheckError::no_response } else { HealthCheckError::unhealthy };
    to_error(format!("got no HTTP/2 response: {error}"))
}

#[cfg(test)]
mod tests;
