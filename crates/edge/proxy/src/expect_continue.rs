//! Handles `Expect: 100-continue` and other interim responses from a service.
//!
//! A client may withhold its body until it receives `100 Continue` (RFC 9110 §10.1.1). hyper sends
//! that as soon as the body is polled, so the proxy delays polling until the service has sent its
//! own. Other interim responses go to the client's [`InterimQueue`](crate::interim::InterimQueue).

use std::future::pending;
use std::time::Duration;

use http::{Request, StatusCode};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::request_body::RequestBody;
use crate::request_state::RequestState;

/// Maximum wait for the service's `100 Continue`, which some services never send. Clients wait
/// about as long. hyper does not expose it for HTTP/2, so such a service always has this long to
/// reject the request.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);

/// Forwards the interim responses to `request` to its client.
pub(crate) fn forward_interim_responses(request: &mut Request<RequestBody>, state: &RequestState) {
    let continue_tx = state.expects_continue.then(|| delay_until_continue(request.body_mut()));
    let (client, request_number) = (state.http11_link.clone(), state.number);
    if continue_tx.is_none() && client.is_none() {
        return;
    }
    hyper::ext::on_informational(request, move |response| {
        match (response.status(), &continue_tx, &client) {
            (StatusCode::CONTINUE, Some(continue_tx), _) => drop(continue_tx.send_replace(true)),
            (StatusCode::CONTINUE | StatusCode::SWITCHING_PROTOCOLS, ..) | (_, _, None) => {}
            (status, _, Some(link)) => {
                link.interim.push(request_number, status, response.headers());
            }
        }
    });
}

/// Delays reading `body` until `true` is sent on the returned channel, or [`CONTINUE_TIMEOUT`]
/// expires.
fn delay_until_continue(body: &mut RequestBody) -> watch::Sender<bool> {
    let (continue_tx, mut continue_rx) = watch::channel(false);
    let received = async move {
        if continue_rx.wait_for(|is_received| *is_received).await.is_err() {
            // The service responded without the body, or its interim responses are not exposed.
            pending::<()>().await;
        }
    };
    body.delay_until(Box::pin(async { drop(timeout(CONTINUE_TIMEOUT, received).await) }));
    continue_tx
}
