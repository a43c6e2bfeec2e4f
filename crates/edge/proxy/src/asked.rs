//! What a request leaves behind for its answer, whatever became of it.

use std::net::IpAddr;
use std::sync::Arc;

use http::Version;
use http::header::{self, HeaderValue};
use http::request::Parts;
use hyper::body::Incoming;
use synod_routing::{ErrorCause, RequestHost, is_grpc, is_local_caller};

use crate::answer::Manner;
use crate::downstream::Downstream;
use crate::link::Link;
use crate::request_body::{Progress, RequestBody};
use crate::spans::Course;

/// A request as its answer needs it.
pub(crate) struct Asked {
    /// By the count of its connection.
    pub(crate) number: u64,
    /// What of its body was not given to an endpoint.
    pub(crate) body: Option<RequestBody>,
    pub(crate) progress: Progress,
    pub(crate) course: Course,
    /// Why it is held, while it is.
    pub(crate) held: Option<ErrorCause>,
    /// Whether it asks for a stream without a deadline, whose head may come only with its first message.
    pub(crate) may_be_silent: bool,
    /// The `Content-Type` of a call by gRPC.
    grpc: Option<HeaderValue>,
    /// Whether the next request on the connection begins behind the body.
    pub(crate) is_http1: bool,
    /// The client's connection, if it speaks HTTP/1.1. HTTP/1.0 has neither interim answers nor chunks.
    pub(crate) http11: Option<Arc<Link>>,
    /// Whether the client waits for a word before it sends the body, which may then never come.
    pub(crate) is_expecting: bool,
    /// The host that was asked, and whether a proxy did it for somebody. Unknown until the request is
    /// found to be sound.
    target: Option<(HeaderValue, bool)>,
}

impl Asked {
    pub(crate) fn new(parts: &Parts, body: Incoming, downstream: &Downstream) -> Self {
        let (body, progress) = RequestBody::new(body);
        let content_type = parts.headers.get(header::CONTENT_TYPE);
        Self {
            number: downstream.link.as_ref().map_or(0, |link| link.next_request()),
            body: Some(body),
            course: Course::default(),
            held: None,
            may_be_silent: false,
            grpc: content_type.filter(|media_type| is_grpc(media_type.as_bytes())).cloned(),
            is_http1: downstream.link.is_some(),
            http11: downstream.link.clone().filter(|_| parts.version == Version::HTTP_11),
            is_expecting: !progress.is_empty() && parts.headers.contains_key(header::EXPECT),
            progress,
            target: None,
        }
    }

    /// The request is sound and asks `host`, perhaps on somebody's behalf.
    pub(crate) fn on_behalf(&mut self, host: &HeaderValue, is_forwarded: bool) {
        self.target = Some((host.clone(), is_forwarded));
    }

    /// Whether the connection must end with the answer: the body was not read to its end, behind which
    /// the next request would begin.
    pub(crate) fn closes(&self) -> bool {
        self.is_http1 && !self.progress.is_ended()
    }

    /// How to tell `cause` to `peer`. Reads what little is left of the body before.
    pub(crate) async fn manner(mut self, cause: &ErrorCause, peer: IpAddr) -> Manner {
        let is_refused = matches!(cause, ErrorCause::BadRequest(_));
        if let Some(body) = self.body.take()
            && self.closes()
            && !is_refused
            && !self.is_expecting
        {
            body.finish().await;
        }
        let closes = self.closes() || self.is_http1 && is_refused;
        Manner { tells_reasons: self.is_neighbour(peer), closes, grpc: self.grpc }
    }

    pub(crate) fn is_neighbour(&self, peer: IpAddr) -> bool {
        let Some((host, is_forwarded)) = &self.target else { return false };
        let host = host.to_str().ok().and_then(|host| RequestHost::parse(host).ok());
        host.is_some_and(|host| is_local_caller(peer, &host, *is_forwarded))
    }
}
