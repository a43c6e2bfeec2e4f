//! Brings events to services by HTTP, in the binary mode of CloudEvents.

use std::sync::Arc;

use bytes::Bytes;
use http::header::HeaderValue;
use synod_caller::{CallOutcome, ServiceClient, ServiceRequest};

use crate::post::{Parcel, Post, Reply};
use crate::rebuild_subscription;

/// What is read of an answer.
const ANSWER_BYTES: usize = 64 << 10;

/// Brings events to services.
#[must_use]
pub fn by_http(caller: ServiceClient) -> Post {
    Arc::new(move |parcel| {
        let caller = caller.clone();
        Box::pin(async move { bring(&caller, &parcel).await })
    })
}

async fn bring(caller: &ServiceClient, parcel: &Parcel) -> Reply {
    let to = parcel.subscription.to.as_ref().expect("what has none is pulled");
    // One that fills the directory of a rebuild is reached past the gateway.
    let address =
        rebuild_subscription::address(to).unwrap_or_else(|| caller.address(&parcel.app, to));
    let mut headers = parcel.event.headers();
    let name = rebuild_subscription::own_name(&parcel.subscription.name);
    headers.insert("synod-subscription", HeaderValue::from_str(name).expect("names are ASCII"));
    headers.insert("synod-attempt", HeaderValue::from(parcel.attempt));
    let call = ServiceRequest {
        headers,
        body: Bytes::copy_from_slice(parcel.event.body()),
        timeout: parcel.subscription.timeout,
        response_max: ANSWER_BYTES,
    };
    match caller.post(address, to, call).await {
        CallOutcome::Unavailable { reason } => Reply::Absent { reason },
        CallOutcome::Response { status, retry_after, body, .. } => {
            Reply::Answered { status, retry_after, text: body.summary(status, to) }
        }
        CallOutcome::ConnectionFailed { reason } => Reply::Broken { reason },
        CallOutcome::TimedOut { reason } => Reply::Late { reason },
    }
}
