//! What a service says before its final answer.
//!
//! A client may send a body only when the service asks for it (RFC 9110 §10.1.1). The library asks the client
//! as soon as the body is read. So nobody reads it until the service has asked. Other interim answers go to
//! the client's [`Interim`](crate::interim::Interim).

use std::future::pending;
use std::time::Duration;

use http::{Request, StatusCode};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::asked::Asked;
use crate::request_body::RequestBody;

/// How long a service may take to ask. Some never do, and wait for the body. Clients wait about as long.
/// The library hides the word of an HTTP/2 service, which therefore has this time to refuse.
const WORD_MAX: Duration = Duration::from_secs(1);

/// Passes the interim answers to `request` on to its client.
pub(crate) fn hear_interim(request: &mut Request<RequestBody>, asked: &Asked) {
    let says = asked.is_expecting.then(|| wait_for_word(request.body_mut()));
    let (client, number) = (asked.http11.clone(), asked.number);
    if says.is_none() && client.is_none() {
        return;
    }
    hyper::ext::on_informational(request, move |answer| match (answer.status(), &says, &client) {
        (StatusCode::CONTINUE, Some(says), _) => drop(says.send_replace(true)),
        (StatusCode::CONTINUE | StatusCode::SWITCHING_PROTOCOLS, ..) | (_, _, None) => {}
        (status, _, Some(link)) => link.interim.push(number, status, answer.headers()),
    });
}

/// Keeps the body from being read until the returned sender says that the service asks for it.
fn wait_for_word(body: &mut RequestBody) -> watch::Sender<bool> {
    let (says, mut said) = watch::channel(false);
    let asked = async move {
        if said.wait_for(|is_asked| *is_asked).await.is_err() {
            // It has answered without the body, or cannot be heard.
            pending::<()>().await;
        }
    };
    body.wait(Box::pin(async { drop(timeout(WORD_MAX, asked).await) }));
    says
}
