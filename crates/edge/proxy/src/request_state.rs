//! Per-request state that is needed to build the response, on success or failure.

use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Arc;

use http::Version;
use http::header::{self, HeaderValue};
use http::request::Parts;
use hyper::body::Incoming;
use synod_mesh::MeshIdentity;
use synod_routing::{EndpointAddress, ErrorCause, RequestHost, is_grpc, is_local_caller};

use crate::counted_attempt::CountedAttempt;
use crate::downstream::Downstream;
use crate::error_response::ErrorResponseOptions;
use crate::link::ReaderLink;
use crate::mesh::MeshPass;
use crate::request_body::{RequestBody, UploadProgress};
use crate::response_policies::ResponsePolicies;
use crate::route_match::RouteMatch;
use crate::spans::AttemptSummary;
use crate::traffic::{RouteCounters, is_failure};

#[derive(Default)]
pub(crate) struct RequestState {
    /// The request's sequence number on its HTTP/1 connection.
    pub(crate) number: u64,
    /// The body, unless it has been handed to an endpoint.
    pub(crate) body: Option<RequestBody>,
    pub(crate) progress: UploadProgress,
    pub(crate) attempts: AttemptSummary,
    /// The current attempt, if it counts for a rollout's gate.
    pub(crate) counted_attempt: Option<Box<CountedAttempt>>,
    /// Counts the request if it has a route but reaches no target.
    pub(crate) counters: Option<Arc<RouteCounters>>,
    pub(crate) policies: Option<Box<ResponsePolicies>>,
    /// Set if the caller or the target is in the mesh.
    pub(crate) mesh: Option<Box<MeshPass>>,
    /// The failure of the last attempt, while the request waits for a retry.
    pub(crate) hold_cause: Option<Box<ErrorCause>>,
    /// Whether the request is for a stream without a deadline, whose response head may arrive only
    /// with the first message.
    pub(crate) may_idle: bool,
    /// Set if the request is a gRPC call.
    grpc_content_type: Option<HeaderValue>,
    /// With HTTP/1, the next request on the connection starts only after this body.
    pub(crate) is_http1: bool,
    /// The client's connection, if it uses HTTP/1.1. HTTP/1.0 has neither interim responses nor
    /// chunks.
    pub(crate) http11_link: Option<Arc<ReaderLink>>,
    /// Whether the client waits for `100 Continue`, and so may never send the body.
    pub(crate) expects_continue: bool,
    /// The requested host, and whether the request is public or has forwarding headers. `None`
    /// until the request is validated.
    target: Option<(HeaderValue, bool)>,
}

impl RequestState {
    pub(crate) fn new(parts: &Parts, body: Incoming, downstream: &Downstream) -> Self {
        let (body, progress) = RequestBody::new(body);
        let content_type = parts.headers.get(header::CONTENT_TYPE);
        let grpc_content_type =
            content_type.filter(|media_type| is_grpc(media_type.as_bytes())).cloned();
        // A gRPC stream may pause between messages for any time.
        if let Some(client) = &downstream.client
            && (grpc_content_type.is_none() || downstream.link.is_some())
        {
            progress.monitor(client);
        }
        Self {
            number: downstream.link.as_ref().map_or(0, |link| link.next_request()),
            body: Some(body),
            attempts: AttemptSummary::default(),
            counted_attempt: None,
            counters: None,
            policies: None,
            mesh: None,
            hold_cause: None,
            may_idle: false,
            grpc_content_type,
            is_http1: downstream.link.is_some(),
            http11_link: downstream.link.clone().filter(|_| parts.version == Version::HTTP_11),
            expects_continue: !progress.is_empty() && parts.headers.contains_key(header::EXPECT),
            progress,
            target: None,
        }
    }

    /// Returns the identity whose certificate the request's tunnel presents instead of the node's.
    pub(crate) fn certificate(&self) -> Option<&MeshIdentity> {
        self.mesh.as_ref()?.certificate()
    }

    /// Counts the request as a call in the mesh, if it is one.
    pub(crate) fn record_mesh_call(&self, route: Option<&RouteMatch>) {
        let Some(pass) = &self.mesh else { return };
        let endpoint = self.attempts.endpoint.and_then(|it| route?.upstream().endpoints.get(it));
        pass.record(endpoint.is_some_and(|it| matches!(it.address, EndpointAddress::Tunnel(_))));
    }

    /// Ends the current attempt. It counts against its version unless the client may be at fault.
    pub(crate) fn fail_attempt(&mut self, status: u16, reason: &dyn Display) {
        if let Some(attempt) = self.counted_attempt.take()
            && is_failure(status)
            && self.progress.is_complete()
        {
            attempt.fail(status, reason);
        }
    }

    /// Records the host of the validated request.
    pub(crate) fn set_target(&mut self, host: &HeaderValue, is_forwarded: bool) {
        self.target = Some((host.clone(), is_forwarded));
    }

    /// Returns whether the connection must close after the response, because an unread body
    /// precedes the next request.
    pub(crate) fn must_close(&self) -> bool {
        self.is_http1 && !self.progress.is_complete()
    }

    /// Drains a small body that no endpoint will read.
    pub(crate) async fn discard_body(&mut self) {
        if let Some(body) = self.body.take()
            && self.must_close()
            && !self.expects_continue
        {
            body.drain().await;
        }
    }

    /// Returns the options for reporting `cause` to `peer`. First drains a small remaining body, to
    /// keep the connection usable.
    pub(crate) async fn prepare_error_response(
        mut self,
        cause: &ErrorCause,
        peer: IpAddr,
    ) -> ErrorResponseOptions {
        let is_bad_request = matches!(cause, ErrorCause::BadRequest(_));
        if !is_bad_request {
            self.discard_body().await;
        }
        let close_connection = self.must_close() || self.is_http1 && is_bad_request;
        ErrorResponseOptions {
            show_details: self.is_local_caller(peer),
            close_connection,
            grpc_content_type: self.grpc_content_type,
        }
    }

    pub(crate) fn is_local_caller(&self, peer: IpAddr) -> bool {
        let Some((host, is_forwarded)) = &self.target else { return false };
        let host = host.to_str().ok().and_then(|host| RequestHost::parse(host).ok());
        host.is_some_and(|host| is_local_caller(peer, &host, *is_forwarded))
    }
}
