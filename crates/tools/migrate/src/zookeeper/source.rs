//! A ZooKeeper client that pipelines reads.
//!
//! It has no watches or ephemeral nodes, and so loses nothing with its session. If a connection
//! fails, or the session expires while the target is slow, it opens a new session on the next server.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use synod_base::Revision;
use synod_datadir::access::ClusterAccess;
use synod_operation::{Failure, FailureKind};
use synod_remote::dial::NativeTransport;
use synod_znode::{ErrorCode, SessionId, path};
use synod_zookeeper::wire::{
    ConnectRequest, ConnectResponse, MalformedError, PASSWORD_LEN, ReadKind, ReadOp, Request,
    Response, ResponseHeader,
};
use tokio::io::{
    AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader, ReadHalf, WriteHalf, split as split_stream,
};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

const SESSION_TIMEOUT_MS: i32 = 40_000;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The time for which reads are retried, which is longer than an election.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// ZooKeeper does not limit a list of children. This holds ten million names.
const RESPONSE_BYTES_MAX: u32 = 512 << 20;
const AUTH_XID: i32 = -4;

pub(super) struct SourceClient {
    dialer: SourceDialer,
    connection: SourceConnection,
}

impl SourceClient {
    pub(super) async fn connect(servers: Vec<String>, access: &ClusterAccess) -> Result<Self> {
        let credentials = access.user(&servers)?;
        let credentials = credentials.map(|user| format!("{}:{}", user.name, user.password));
        let mut dialer = SourceDialer { servers, tls: access.tls(&[])?, credentials };
        let connection = dialer.dial(Revision::default()).await.map_err(|error| {
            let is_denied = error.kind() == io::ErrorKind::PermissionDenied;
            Failure::new(
                if is_denied { FailureKind::Denied } else { FailureKind::Unreachable },
                format!("failed to connect to the source, and nothing was changed: {error}"),
            )
        })?;
        Ok(Self { dialer, connection })
    }

    pub(super) fn session(&self) -> SessionId {
        self.connection.session
    }

    /// Returns the newest zxid that the source has reported.
    pub(super) fn zxid(&self) -> Revision {
        self.connection.zxid
    }

    /// Waits until the server has applied all writes that have completed.
    pub(super) async fn sync(&mut self) -> Result<()> {
        self.read(&[Request::Sync { path: path::ROOT.into() }]).await.map(drop)
    }

    /// Returns whether clients have created no node below `root`. Fails if `root` does not exist.
    pub(super) async fn is_empty(&mut self, root: &str) -> Result<bool> {
        self.sync().await?;
        let response = self.read(&[read_request(ReadKind::Children, root)]).await?.pop();
        match response {
            Some(Response::Children(names, _)) => {
                Ok(names.iter().all(|name| path::BUILT_IN.contains(&&*path::join(root, name))))
            }
            Some(Response::Error(code)) if code == ErrorCode::NoNode as i32 => {
                let message = format!("the source has no node {root:?}; check --prefix");
                bail!(Failure::new(FailureKind::NotFound, message))
            }
            other => bail!(read_failure(root, other.as_ref())),
        }
    }

    /// Sends all requests at once, and returns a response for each.
    pub(super) async fn read(&mut self, requests: &[Request]) -> Result<Vec<Response>> {
        let mut deadline = None;
        let mut result = self.connection.exchange(requests).await;
        loop {
            let error = match result {
                Ok(responses) => return Ok(responses),
                Err(error) => error,
            };
            if Instant::now() > *deadline.get_or_insert_with(|| Instant::now() + RETRY_TIMEOUT) {
                let message = format!("the source is unreachable: {error}");
                bail!(Failure::new(FailureKind::Unreachable, message));
            }
            sleep(RETRY_DELAY).await;
            result = async {
                self.connection = self.dialer.dial(self.zxid()).await?;
                self.connection.exchange(requests).await
            }
            .await;
        }
    }

    pub(super) async fn close(&mut self) {
        // If this fails, the session expires.
        let _ = self.connection.exchange(&[Request::CloseSession]).await;
    }
}

pub(super) fn read_request(kind: ReadKind, path: &str) -> Request {
    Request::Read(ReadOp { kind, path: path.into(), watch: false })
}

/// The remedy for a node that the source does not reveal.
pub(super) const SUPER_USER_HINT: &str = "pass the user and password of the source's super digest \
     with --source-user and --source-password-file, and check them: ZooKeeper accepts a wrong \
     password, and then grants nothing";

/// Describes a response that lacks the requested data.
pub(super) fn read_failure(path: &str, response: Option<&Response>) -> Failure {
    match response {
        Some(Response::Error(code)) if *code == ErrorCode::NoAuth as i32 => Failure::new(
            FailureKind::Denied,
            format!("the source denies reading {path:?}; {SUPER_USER_HINT}"),
        ),
        Some(Response::Error(code)) => Failure::new(
            FailureKind::Failed,
            format!("the source failed to read {path:?}, with error {code}"),
        ),
        _ => Failure::new(FailureKind::Failed, format!("invalid response for {path:?}")),
    }
}

struct SourceDialer {
    /// The first is tried next.
    servers: Vec<String>,
    tls: Option<Arc<ClientConfig>>,
    /// `user:password`, for the `digest` scheme.
    credentials: Option<String>,
}

impl SourceDialer {
    /// Tries each server once. A server that has not reached `zxid` refuses the session.
    async fn dial(&mut self, zxid: Revision) -> io::Result<SourceConnection> {
        let (mut kind, mut reasons) = (io::ErrorKind::NotConnected, Vec::new());
        for _ in 0..self.servers.len() {
            let server = self.servers[0].clone();
            self.servers.rotate_left(1);
            match with_timeout(CONNECT_TIMEOUT, self.open_session(&server, zxid)).await {
                Ok(connection) => return Ok(connection),
                Err(error) => {
                    kind = error.kind();
                    reasons.push(format!("{server}: {error}"));
                }
            }
        }
        Err(io::Error::new(kind, reasons.join("; ")))
    }

    async fn open_session(&self, server: &str, zxid: Revision) -> io::Result<SourceConnection> {
        let (reader, mut writer) = split_stream(self.open_stream(server).await?);
        let (mut reader, mut packet) = (BufReader::new(reader), Vec::new());
        let request = ConnectRequest {
            last_zxid: zxid,
            timeout_ms: SESSION_TIMEOUT_MS,
            session: SessionId::default(),
            password: vec![0; PASSWORD_LEN],
            read_only: Some(false),
        };
        request.encode(&mut packet);
        writer.write_all(&packet).await?;
        writer.flush().await?;
        let response = read_packet(&mut reader).await.map_err(|error| match self.tls {
            Some(_) => error,
            None => io::Error::other(format!("{error} (for a TLS port, pass --source-cacert)")),
        })?;
        let session = ConnectResponse::decode(&response).map_err(malformed)?.session;
        let mut connection = SourceConnection { reader, writer, session, zxid };
        if let Some(credentials) = &self.credentials {
            let credentials = Some(credentials.clone().into_bytes());
            let auth = Request::Auth { scheme: "digest".into(), credentials };
            if connection.exchange(&[auth]).await? != [Response::Done] {
                let reason = "the server refuses digest authentication";
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, reason));
            }
        }
        Ok(connection)
    }

    async fn open_stream(&self, server: &str) -> io::Result<Box<dyn NativeTransport>> {
        let stream = synod_dial::connect(server).await?;
        stream.set_nodelay(true)?;
        let Some(config) = &self.tls else { return Ok(Box::new(stream)) };
        let host = server.rsplit_once(':').map_or(server, |(host, _)| host);
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
        let connector = TlsConnector::from(Arc::clone(config));
        Ok(Box::new(connector.connect(name.map_err(io::Error::other)?, stream).await?))
    }
}

struct SourceConnection {
    reader: BufReader<ReadHalf<Box<dyn NativeTransport>>>,
    writer: WriteHalf<Box<dyn NativeTransport>>,
    session: SessionId,
    zxid: Revision,
}

impl SourceConnection {
    async fn exchange(&mut self, requests: &[Request]) -> io::Result<Vec<Response>> {
        let Self { reader, writer, zxid, .. } = self;
        let numbered = (1..).zip(requests).map(|(xid, request)| match request {
            Request::Auth { .. } => (AUTH_XID, request),
            _ => (xid, request),
        });
        let mut packets = Vec::new();
        numbered.clone().for_each(|(xid, request)| request.encode(xid, &mut packets));
        // A server stops reading while its responses are unread, so both directions run at once.
        let send = async {
            writer.write_all(&packets).await?;
            writer.flush().await
        };
        let receive = async {
            let mut responses = Vec::with_capacity(requests.len());
            for (xid, request) in numbered {
                let packet = with_timeout(RESPONSE_TIMEOUT, read_packet(reader)).await?;
                let (header, rest) = ResponseHeader::decode(&packet).map_err(malformed)?;
                if header.xid != xid {
                    return Err(malformed(MalformedError));
                }
                *zxid = header.zxid.unwrap_or_default().max(*zxid);
                responses.push(Response::decode(request, header, rest).map_err(malformed)?);
            }
            Ok(responses)
        };
        tokio::try_join!(send, receive).map(|((), responses)| responses)
    }
}

async fn read_packet(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let len = reader.read_u32().await.map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => io::Error::other("the server closed the connection"),
        _ => error,
    })?;
    if len > RESPONSE_BYTES_MAX {
        return Err(malformed(MalformedError));
    }
    let mut packet = vec![0; len as usize];
    reader.read_exact(&mut packet).await?;
    Ok(packet)
}

async fn with_timeout<T>(
    limit: Duration,
    step: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    timeout(limit, step).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}

fn malformed(_: MalformedError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the response is not in ZooKeeper's protocol")
}
