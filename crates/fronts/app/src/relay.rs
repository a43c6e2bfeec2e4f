//! Forwards calls of the app API between the nodes of a cluster.
//!
//! Any server handles a call through the store. Only pulls and acknowledgements need the app's
//! *owner*, the server that delivers its events. A worker forwards every call.

mod decision;
mod servers;
mod standby;

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{FromRequest, Request};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::StreamExt;
use http::header::{AUTHORIZATION, CONNECTION, CONTENT_TYPE, EXPECT, TRANSFER_ENCODING, UPGRADE};
use http::request::Parts;
use synod_events::RemoteStatus;
use synod_http_client::ClientBody;
use synod_nodes::NodeRecord;
use synod_peers::{PeerError, Peers};
use synod_rest::{BODY_BYTES_MAX, Json, Problem, ProblemKind};
use synod_store::Store;
use synod_task::{TaskKind, Tasks};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

pub(crate) use decision::needs_owner;
use decision::{CallEffect, effect_of, is_repeatable, is_write};
pub(crate) use servers::PROBE_PATH;
use servers::ServerSet;
pub use standby::{standby_routes, standby_sender};

/// Replaces `/v1` in the path of a forwarded call.
pub(crate) const FORWARDED_PREFIX: &str = "/v1/worker/app";
pub(crate) const APP_HEADER: &str = "synod-app";
pub(crate) const INSTANCE_HEADER: &str = "synod-instance";

/// Covers an election and the expiry of an owner's lease.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_DELAY_MIN: Duration = Duration::from_millis(10);
const RETRY_DELAY_MAX: Duration = Duration::from_millis(500);
/// Longer than connecting to a node may take.
const CONNECT_GRACE: Duration = Duration::from_secs(3);
const SHUTDOWN_GRACE: Duration = Duration::from_secs(3);
const POLL_SHUTDOWN_GRACE: Duration = Duration::from_millis(500);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// Further writes queue on their own node, so that a flood cannot use up a server's connections.
const WRITES_MAX: usize = 64;

/// A node's client for the app API of the servers. Clones share their state.
#[derive(Clone)]
pub struct AppRelay {
    servers: Arc<ServerSet>,
    write_permits: Arc<Semaphore>,
    tasks: Tasks,
}

pub(crate) struct CallTarget {
    pub(crate) app: String,
    pub(crate) instance: Option<String>,
    /// The path after `/v1`, without the query.
    pub(crate) path: String,
}

struct BufferedCall {
    target: CallTarget,
    head: Parts,
    body: Bytes,
    is_repeatable: bool,
}

impl AppRelay {
    /// Follows the apps' owners in `tasks`. Cancelling them ends the forwarded calls.
    #[must_use]
    pub fn start(peers: Peers, store: Arc<dyn Store>, tasks: &Tasks) -> Self {
        let servers = Arc::new(ServerSet::new(peers));
        tasks.spawn(TaskKind::long_running("app-owners"), servers.clone().watch_owners(store));
        Self { servers, write_permits: Arc::new(Semaphore::new(WRITES_MAX)), tasks: tasks.clone() }
    }

    #[must_use]
    pub fn remote_status(&self) -> RemoteStatus {
        let servers = self.servers.clone();
        Arc::new(move |app| {
            let (peers, path) = (servers.peers.clone(), format!("/v1/local/dispatchers/{app}"));
            let owner = servers.owner(app).filter(|owner| owner.name != peers.name());
            Box::pin(async move {
                let owner = owner?;
                let call = peers.call(&owner, http::Method::GET, &path, Bytes::new());
                let status = timeout(STATUS_TIMEOUT, call).await.ok();
                Some(status.and_then(Result::ok).unwrap_or_default())
            })
        })
    }

    pub(crate) fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    /// Has a server handle `request`. `local` is this node's own handler, if it is a server.
    pub(crate) async fn call(
        &self,
        target: CallTarget,
        request: Request,
        local: Option<Next>,
    ) -> Response {
        let (head, body) = request.into_parts();
        let body = match read_request(&head, body).await {
            Ok(body) => body,
            Err(problem) => return problem.into_response(),
        };
        let is_repeatable = is_repeatable(&head.method, &target.path, &head.headers);
        let call = BufferedCall { target, head, body, is_repeatable };
        let is_pull = needs_owner(&call.target.path) && call.target.path.ends_with("/pull");
        let may_be_poll = is_pull || call.head.method.is_safe();
        let stopped = async {
            self.tasks.cancelled().await;
            // Ordinary calls finish in this time, and long polls must not delay the shutdown.
            sleep(if may_be_poll { POLL_SHUTDOWN_GRACE } else { SHUTDOWN_GRACE }).await;
            match is_pull {
                true => Json(serde_json::json!({ "events": [] })).into_response(),
                false => call.interrupted("this node's daemon is stopping".into()),
            }
        };
        tokio::select! {
            response = self.call_with_retries(&call, local) => response,
            response = stopped => response,
        }
    }

    async fn call_with_retries(&self, call: &BufferedCall, local: Option<Next>) -> Response {
        let (mut deadline, mut delay, mut unknown) = (None, RETRY_DELAY_MIN, None);
        loop {
            let (effect, response) = self.attempt(call, local.clone()).await;
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + FAILOVER_TIMEOUT);
            let is_last = Instant::now() >= deadline;
            match effect {
                CallEffect::Final => return response,
                CallEffect::Unknown if is_last || !call.is_repeatable => return response,
                CallEffect::Unknown => unknown = Some(response),
                CallEffect::None if is_last => return unknown.unwrap_or(response),
                CallEffect::None => {}
            }
            // A server that recovers sends no notification.
            sleep(delay).await;
            delay = RETRY_DELAY_MAX.min(delay * 2);
        }
    }

    async fn attempt(&self, call: &BufferedCall, local: Option<Next>) -> (CallEffect, Response) {
        let BufferedCall { target: CallTarget { app, path, .. }, head, .. } = call;
        let permits = is_write(&head.method, path, head.uri.query()).into();
        let queued = timeout(FAILOVER_TIMEOUT, self.write_permits.acquire_many(permits));
        let Ok(_permit) = queued.await else {
            let busy = Problem::new(ProblemKind::Busy, "too many writes are waiting for a server");
            return (CallEffect::None, busy.into_response());
        };
        let Some(server) = self.servers.choose(app, needs_owner(path)) else {
            return call.failed(&PeerError::NoServer);
        };
        let exchange = async {
            let response = match local.filter(|_| server.name == self.servers.peers.name()) {
                Some(next) => {
                    next.run(Request::from_parts(head.clone(), call.body.clone().into())).await
                }
                None => {
                    self.servers.peers.send(&server, call.request(&server)?).await?.map(Body::new)
                }
            };
            self.read_response(&server, response).await
        };
        let silent = async {
            if !call.is_repeatable {
                // Let a failure to connect come first, because it permits a retry.
                sleep(CONNECT_GRACE).await;
            }
            self.servers.wait_until_silent(&server).await;
        };
        let result = tokio::select! {
            biased;
            result = exchange => result,
            () = silent => Err(maybe_sent(&server, "it is unreachable, or has no quorum")),
        };
        let (effect, response) = result.unwrap_or_else(|error| call.failed(&error));
        self.servers.report(&server, effect == CallEffect::Final);
        (effect, response)
    }

    /// Reads the whole body, so that a partial one can be retried. Server-sent events are streamed.
    async fn read_response(
        &self,
        server: &NodeRecord,
        response: Response,
    ) -> Result<(CallEffect, Response), PeerError> {
        let (mut head, body) = response.into_parts();
        head.headers.remove(CONNECTION);
        head.headers.remove(TRANSFER_ENCODING);
        let content_type = head.headers.get(CONTENT_TYPE);
        if content_type.is_some_and(|value| value.as_bytes().starts_with(b"text/event-stream")) {
            let (relay, server) = (self.clone(), server.clone());
            let events = body.into_data_stream().take_until(async move {
                tokio::select! {
                    () = relay.tasks.cancelled() => {}
                    () = relay.servers.wait_until_silent(&server) => {}
                }
            });
            return Ok((CallEffect::Final, Response::from_parts(head, Body::from_stream(events))));
        }
        let body = to_bytes(body, RESPONSE_BYTES_MAX).await;
        let body = body.map_err(|error| maybe_sent(server, &error.to_string()))?;
        Ok((effect_of(head.status, &body), Response::from_parts(head, body.into())))
    }
}

impl BufferedCall {
    fn request(&self, server: &NodeRecord) -> Result<Request<ClientBody>, PeerError> {
        let CallTarget { app, instance, path } = &self.target;
        let query = self.head.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        let uri = format!("{FORWARDED_PREFIX}{path}{query}");
        let mut request = Request::builder().method(&self.head.method).uri(uri);
        for (name, value) in &self.head.headers {
            if ![AUTHORIZATION, CONNECTION, EXPECT, TRANSFER_ENCODING, UPGRADE].contains(name)
                && !name.as_str().starts_with("synod-")
            {
                request = request.header(name, value);
            }
        }
        if let Some(instance) = instance {
            request = request.header(INSTANCE_HEADER, instance);
        }
        request.header(APP_HEADER, app).body(ClientBody::Full(self.body.clone())).map_err(|error| {
            PeerError::NotSent { node: server.name.clone(), reason: error.to_string() }
        })
    }

    fn failed(&self, error: &PeerError) -> (CallEffect, Response) {
        if let PeerError::MaybeSent { .. } = error {
            return (CallEffect::Unknown, self.interrupted(error.to_string()));
        }
        let detail = format!("no server handled the request, so it had no effect: {error}");
        (CallEffect::None, Problem::new(ProblemKind::StoreUnreachable, detail).into_response())
    }

    /// Returns the response to a call that a server may have handled.
    fn interrupted(&self, reason: String) -> Response {
        if self.head.method.is_safe() {
            return Problem::new(ProblemKind::StoreUnreachable, reason).into_response();
        }
        let detail = format!("the request may have taken effect: {reason}");
        Problem::new(ProblemKind::OutcomeUnknown, detail).into_response()
    }
}

async fn read_request(head: &Parts, body: Body) -> Result<Bytes, Problem> {
    let body = Bytes::from_request(Request::from_parts(head.clone(), body), &()).await;
    body.map_err(|error| match error.status() {
        http::StatusCode::PAYLOAD_TOO_LARGE => {
            let detail = format!("a body may have at most {BODY_BYTES_MAX} bytes");
            Problem::new(ProblemKind::BodyTooLarge, detail)
        }
        _ => Problem::new(ProblemKind::MalformedBody, error.body_text()),
    })
}

fn maybe_sent(server: &NodeRecord, reason: &str) -> PeerError {
    PeerError::MaybeSent { node: server.name.clone(), reason: reason.to_owned() }
}
