//! The joining machine's side of `synod join`.

use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use http::header::{CONTENT_TYPE, HOST};
use http::{Request, StatusCode};
use synod_admission::{JOIN_PATH, NodeJoinRequest, NodeJoinResponse, NodeToken};
use synod_crypto::{NodeKey, pinned_client_config};
use synod_datadir::DataDir;
use synod_http_client::{ByteStream, ClientBody, connect_tls, read_body, send_once};
use synod_operation::{Failure, FailureKind};
use synod_peers::{NodeIdentity, NodeSettings};
use synod_secrets::{ROOT_KEY_FILE, RootKeys};
use tokio::time::{sleep, timeout};

use crate::ServerMember;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest wait for a quorum, or for another server to finish joining.
const BUSY_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(250);
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// Returns the address from which this machine reaches the token's servers.
pub async fn local_address(token: &NodeToken) -> Result<IpAddr> {
    Ok(connect(token, 0).await?.1)
}

/// Spends the token, and saves the node's files. The cluster sets `settings.id` and
/// `settings.servers`.
pub async fn enroll(
    data_dir: &DataDir,
    token: &NodeToken,
    settings: NodeSettings,
    adopt_data: bool,
) -> Result<()> {
    let (node_key, tunnel_key) = (NodeKey::create()?, NodeKey::create()?);
    let request = NodeJoinRequest {
        token: token.to_string(),
        name: settings.name.clone(),
        address: settings.address.clone(),
        adopt_data,
        node_request: node_key.request()?,
        tunnel_request: tunnel_key.request()?,
    };
    let response = request_admission(token, &request).await?;
    let save = || {
        if let Some(grant) = &response.server {
            RootKeys::read(&mut grant.root_keys.as_bytes(), Path::new(ROOT_KEY_FILE))?
                .add_to(data_dir.path())?;
            ServerMember::new(data_dir)?.prepare_join(grant)?;
        }
        let identity = NodeIdentity {
            settings: NodeSettings { id: response.node.id, servers: response.servers, ..settings },
            credentials: node_key.with_chain(&response.node_chain)?,
            tunnel: tunnel_key.with_chain(&response.tunnel_chain)?,
        };
        identity.save(data_dir.path())?;
        anyhow::Ok(synod_sys::file::sync_directory(data_dir.path())?)
    };
    save().with_context(|| format!("failed to save the node's files; {}", undo_hint(&request)))
}

async fn request_admission(
    token: &NodeToken,
    request: &NodeJoinRequest,
) -> Result<NodeJoinResponse> {
    let (deadline, mut attempt) = (Instant::now() + BUSY_TIMEOUT, 0);
    let unknown = |reason: &str| {
        let message = format!("the join's outcome is unknown: {reason}; {}", undo_hint(request));
        Failure::new(FailureKind::Unreachable, message)
    };
    loop {
        let (stream, _) = connect(token, attempt).await?;
        let response = timeout(RESPONSE_TIMEOUT, exchange(stream, request)).await;
        let response = response.map_err(|_| unknown("the server did not respond"))?;
        let (status, body) = response.map_err(|error| unknown(&format!("{error:#}")))?;
        let detail = body["detail"].as_str().unwrap_or(status.as_str());
        let kind = match status {
            StatusCode::OK => return Ok(serde_json::from_value(body)?),
            StatusCode::SERVICE_UNAVAILABLE if Instant::now() < deadline => {
                attempt += 1;
                // The server does not report when it is ready.
                sleep(RETRY_DELAY).await;
                continue;
            }
            StatusCode::SERVICE_UNAVAILABLE => FailureKind::Unreachable,
            StatusCode::CONFLICT => FailureKind::Conflict,
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => FailureKind::Denied,
            _ if status.is_client_error() => FailureKind::Usage,
            _ => return Err(unknown(detail).into()),
        };
        return Err(Failure::new(kind, format!("the cluster refused the join: {detail}")).into());
    }
}

fn undo_hint(NodeJoinRequest { name, .. }: &NodeJoinRequest) -> String {
    format!("if `synod node ls` on a server lists {name}, remove it and join with a new token")
}

async fn exchange(
    stream: Box<dyn ByteStream>,
    request: &NodeJoinRequest,
) -> Result<(StatusCode, serde_json::Value)> {
    let request = Request::post(JOIN_PATH)
        .header(HOST, "localhost")
        .header(CONTENT_TYPE, "application/json")
        .body(ClientBody::Full(serde_json::to_vec(request)?.into()))?;
    let (head, body) = send_once(stream, request).await?.into_parts();
    Ok((head.status, serde_json::from_slice(&read_body(body, RESPONSE_BYTES_MAX).await?)?))
}

/// Tries the servers, starting at index `first`. Returns a connection and its local address.
async fn connect(token: &NodeToken, first: usize) -> Result<(Box<dyn ByteStream>, IpAddr)> {
    let tls = pinned_client_config(token.ca_digest)?;
    let mut errors = Vec::new();
    for server in token.servers.iter().cycle().skip(first).take(token.servers.len()) {
        let open = async {
            let socket = synod_dial::connect(server).await?;
            let local = socket.local_addr()?.ip();
            io::Result::Ok((connect_tls(socket, "server.synod", tls.clone()).await?, local))
        };
        match timeout(CONNECT_TIMEOUT, open).await.unwrap_or_else(|late| Err(late.into())) {
            Ok(connection) => return Ok(connection),
            Err(error) => errors.push(format!("{server}: {error}")),
        }
    }
    let message = format!(
        "no server of the token's cluster is reachable ({}); check that its daemon runs, and that \
         no firewall blocks the port",
        errors.join("; ")
    );
    Err(Failure::new(FailureKind::Unreachable, message).into())
}
