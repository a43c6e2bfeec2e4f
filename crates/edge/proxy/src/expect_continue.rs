//! What a service says before its final answer.
//!
//! A client may send a body only when the service asks for it (RFC 9110 §10.1.1). The library asks the client
//! as soon as the body is read. So nobody reads it until the service has asked. Other interim answers go to
//! the client's [`InterimQueue`](crate::interim::InterimQueue).

use std::future::pending;
use std::time::Duration;

use http::{Request, StatusCode};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::request_body::RequestBody;
use crate::request_state::RequestState;

/// How long a service may take to ask. Some never do, and wait for the body. Clients wait about as long.
/// The library hides the word of an HTTP/2 service, which therefore has this time to refuse.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);

/// Passes the interim answers to `request` on to its client.
pub(crate) fn forward_interim_responses(request: &mut Request<RequestBody>, state: &RequestState) {
    let continue_tx = state.expects_continue.then(|| delay_until_continue(request.body_mut()));
    let (client, number) = (state.http11.clone(), state.number);
    if continue_tx.is_none() && client.is_none() {
        return;
    }
    hyper::ext::on_informational(request, move |response| {
        match (response.status(), &continue_tx, &client) {
            (StatusCode::CONTINUE, Some(continue_tx), _) => drop(continue_tx.send_replace(true)),
            (StatusCode::CONTINUE | StatusCode::SWITCHING_PROTOCOLS, ..) | (_, _, None) => {}
            (status, _, Some(link)) => link.interim.push(number, status, response.headers()),
        }
    });
}

/// Keeps the body from being read until the returned sender says that the service asks for it.
fn delay_until_continue(body: &mut RequestBody) -> watch::Sender<bool> {
    let (continue_tx, mut continue_rx) = watch::channel(false);
    let received = async move {
        if continue_rx.wait_for(|is_received| *is_received).await.is_err() {
            // It has answered without the body, or cannot be heard.
            pending::<()>().await;
        }
    };
    body.delay_until(Box::pin(async { drop(timeout(CONTINUE_TIMEOUT, received).await) }));
    continue_tx
}
