//! Authenticates and authorizes the HTTP requests of one connection.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::to_bytes;
use axum::response::{IntoResponse, Response};
use http::header::{AUTHORIZATION, CONNECTION, CONTENT_LENGTH};
use http::{HeaderMap, Request};
use hyper::body::Incoming;
use hyper::service::Service;
use synod_crypto::AccessToken;
use synod_nodes::NodeDirectory;
use synod_peers::{Caller, UserRole};
use synod_rest::{Problem, ProblemKind, as_user, bearer_token};
use synod_serve::HttpService;

use crate::tokens::TokenStore;
use crate::{policy, redact};

/// The reason for refusing the certificate of a node without a record.
pub(crate) const NODE_REMOVED: &str = "this node was removed from the cluster";

/// The node behind a connection, or `None` if the client has no certificate.
pub(crate) type ClientNode = Result<Option<synod_nodes::NodeRecord>, Problem>;

const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct RequestGate {
    node: ClientNode,
    directory: NodeDirectory,
    /// `None` on a worker.
    tokens: Option<TokenStore>,
    routes: HttpService,
    /// The digest of the connection's token. Later requests must have the same one.
    token_digest: OnceLock<String>,
}

impl RequestGate {
    pub(crate) fn new(
        node: ClientNode,
        directory: NodeDirectory,
        tokens: Option<TokenStore>,
        routes: HttpService,
    ) -> Self {
        Self { node, directory, tokens, routes, token_digest: OnceLock::new() }
    }

    pub(crate) async fn handle(
        self: Arc<Self>,
        mut request: Request<Incoming>,
    ) -> io::Result<Response> {
        let caller = match self.authenticate(request.headers()).await {
            Ok(caller) => caller,
            Err(problem) => return Ok(([(CONNECTION, "close")], problem).into_response()),
        };
        if let Err(problem) = policy::check(&caller, request.method(), request.uri().path()) {
            return Ok(problem.into_response());
        }
        request.extensions_mut().insert(caller.clone());
        let Caller::User { name, role } = caller else { return self.routes.call(request).await };
        // A handler may forward the headers to a worker.
        request.headers_mut().remove(AUTHORIZATION);
        let must_redact =
            role == UserRole::Viewer && policy::returns_manifest(request.uri().path());
        let response = as_user(name, self.routes.call(request)).await?;
        if must_redact { redacted(response).await } else { Ok(response) }
    }

    async fn authenticate(&self, headers: &HeaderMap) -> Result<Caller, Problem> {
        if let Some(node) = self.node.as_ref().map_err(Problem::clone)? {
            // The labels may have changed since the handshake.
            let current = self.directory.by_name(&node.name).filter(|now| now.id == node.id);
            let removed = || Problem::new(ProblemKind::Forbidden, NODE_REMOVED);
            return current.map(Caller::Node).ok_or_else(removed);
        }
        let Some(bearer) = bearer_token(headers) else { return Ok(Caller::Anonymous) };
        let refused = |detail: &str| Problem::new(ProblemKind::Unauthorized, detail);
        let tokens = self.tokens.as_ref().ok_or_else(|| refused("only servers accept tokens"))?;
        let token = String::from_utf8_lossy(bearer).parse::<AccessToken>();
        let digest = token.map_err(|error| refused(&error.to_string()))?.digest();
        let Some(record) = tokens.authenticate(&digest).await? else {
            return Err(refused(
                "the access token was removed or has expired; an admin creates a new one with \
                 `synod access add`",
            ));
        };
        if *self.token_digest.get_or_init(|| digest.clone()) != digest {
            return Err(refused("use a separate connection for each token"));
        }
        Ok(Caller::User { name: record.name, role: record.role })
    }

    /// Completes when the connection's token is removed or expires.
    pub(crate) async fn token_revocation(self: Arc<Self>) {
        loop {
            // Poll, because an expiry causes no event in the store.
            tokio::time::sleep(RECHECK_INTERVAL).await;
            if let (Some(tokens), Some(digest)) = (&self.tokens, self.token_digest.get())
                && matches!(tokens.authenticate(digest).await, Ok(None))
            {
                return;
            }
        }
    }
}

async fn redacted(response: Response) -> io::Result<Response> {
    let (mut head, body) = response.into_parts();
    let body = to_bytes(body, usize::MAX).await.map_err(io::Error::other)?;
    head.headers.remove(CONTENT_LENGTH);
    Ok(Response::from_parts(head, redact::json(&body).map_or(body, Into::into).into()))
}
