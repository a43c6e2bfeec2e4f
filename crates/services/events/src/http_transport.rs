//! Pushes events to services over HTTP, in the binary mode of CloudEvents.

use std::sync::Arc;

use bytes::Bytes;
use http::header::HeaderValue;
use synod_caller::{CallOutcome, ServiceClient, ServiceRequest};

use crate::rebuild_subscription;
use crate::spans::traced_push;
use crate::transport::{PushRequest, PushResult, PushTransport};

/// The maximum number of bytes read from a response body.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// Returns a transport that sends each event as a POST request.
#[must_use]
pub fn http_transport(client: ServiceClient) -> PushTransport {
    Arc::new(move |request| {
        let client = client.clone();
        Box::pin(async move { push(&client, &request).await })
    })
}

async fn push(client: &ServiceClient, request: &PushRequest) -> PushResult {
    let target = request.subscription.to.as_ref().expect("a push subscription has a target");
    // Requests to the instance of a rebuild bypass the gateway.
    let standby = rebuild_subscription::standby_address(target);
    let address = standby.unwrap_or_else(|| client.address(&request.app, target));
    let mut headers = request.event.headers();
    let name = rebuild_subscription::base_name(&request.subscription.name);
    headers.insert("synod-subscription", HeaderValue::from_str(name).expect("names are ASCII"));
    headers.insert("synod-attempt", HeaderValue::from(request.attempt));
    let caller = format!("subscription.{name}");
    match standby {
        Some(_) => {
            let identity = HeaderValue::try_from(format!("{}/{caller}", request.app));
            headers.insert("synod-caller", identity.expect("names are ASCII"));
        }
        None => client.identify(&request.app, &caller, &mut headers),
    }
    let call = ServiceRequest {
        caller,
        headers,
        body: Bytes::copy_from_slice(request.event.body()),
        timeout: request.subscription.timeout,
        response_bytes_max: RESPONSE_BYTES_MAX,
        trace: traced_push(request),
    };
    let remote = rebuild_subscription::standby_node(target).map(|node| client.on_node(node));
    match remote.as_ref().unwrap_or(client).post(address, target, call).await {
        CallOutcome::Unavailable { reason } => PushResult::Unavailable { reason },
        CallOutcome::Response { status, retry_after, body, .. } => {
            PushResult::Response { status, retry_after, text: body.summary(status, target) }
        }
        CallOutcome::ConnectionFailed { reason } => PushResult::ConnectionFailed { reason },
        CallOutcome::TimedOut { reason } => PushResult::TimedOut { reason },
    }
}
