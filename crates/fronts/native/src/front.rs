//! Accepts connections and performs the handshake.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use synod_party::PbftService;
use synod_pbft::Signer;
use synod_remote::wire::{
    FrameBuffer, HELLO_BYTES_MAX, HelloResponse, NativeHello, PREFACE, REQUEST_BYTES_MAX,
    SIGNED_ONLY, VERSION, push_frame,
};
use synod_store::{Cluster, Error, Store};
use synod_task::{BoxFuture, Tasks};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::connection::NativeServerConnection;
use crate::pbft;
use crate::state::NativeFrontState;

const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// The time a rejected client has to read the reason.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves a store over the native protocol. Clones share their state.
#[derive(Clone)]
pub struct NativeFront {
    state: Arc<NativeFrontState>,
    tasks: Tasks,
}

impl NativeFront {
    /// Creates a front for `store` and `cluster`, running as a child of `tasks`.
    ///
    /// # Errors
    /// Fails if the member's status cannot be read, or if the member runs PBFT, which needs
    /// [`Self::for_pbft`].
    pub async fn new(
        store: Arc<dyn Store>,
        cluster: Arc<dyn Cluster>,
        tasks: &Tasks,
    ) -> Result<Self, Error> {
        if cluster.runs_pbft() {
            return Err(Error::runs_pbft());
        }
        Self::open(store, cluster, None, tasks).await
    }

    /// Creates the front of a PBFT member, which accepts only signed requests.
    ///
    /// # Errors
    /// Fails if the member's status cannot be read.
    pub async fn for_pbft(
        store: Arc<dyn Store>,
        pbft: Arc<dyn PbftService>,
        tasks: &Tasks,
    ) -> Result<Self, Error> {
        Self::open(store, pbft.clone(), Some(pbft), tasks).await
    }

    async fn open(
        store: Arc<dyn Store>,
        cluster: Arc<dyn Cluster>,
        pbft: Option<Arc<dyn PbftService>>,
        tasks: &Tasks,
    ) -> Result<Self, Error> {
        let status = cluster.status().await?;
        let state = NativeFrontState {
            capabilities: pbft.as_ref().map_or_else(|| store.capabilities(), |_| SIGNED_ONLY),
            pbft,
            signer: None,
            store,
            cluster,
            cluster_id: status.cluster,
            member: status.id,
        };
        Ok(Self { state: Arc::new(state), tasks: tasks.child() })
    }

    /// Sets the key that signs statements for receipts. Only a Raft store needs it.
    #[must_use]
    pub fn with_signer(mut self, key: impl Signer + 'static) -> Self {
        Arc::make_mut(&mut self.state).signer = Some(Arc::new(key));
        self
    }

    /// Refuses a client that was not authenticated, and tells it the reason.
    pub async fn refuse(connection: synod_serve::FrontConnection, reason: String) {
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, reject(connection.io, reason)).await;
    }

    /// Validates the client's preface and hello, and responds with this member's identity.
    async fn handshake(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> Result<FrameBuffer, String> {
        let lost = |error: io::Error| format!("the connection was lost: {error}");
        let mut preface = [0; PREFACE.len()];
        // Read one byte first: a client of another protocol may send fewer than eight.
        stream.read_exact(&mut preface[..1]).await.map_err(lost)?;
        if preface[0] == PREFACE[0] {
            stream.read_exact(&mut preface[1..]).await.map_err(lost)?;
        }
        if preface != PREFACE {
            return Err("this port speaks Synod's native protocol only".into());
        }
        let mut inbox = FrameBuffer::new(HELLO_BYTES_MAX);
        let hello = inbox.receive(stream).await.map_err(|error| error.to_string())?;
        let hello: NativeHello =
            synod_base::decode_all(&hello).map_err(|error| error.to_string())?;
        self.check_hello(&hello)?;
        inbox.set_limit(
            self.state.pbft.as_ref().map_or(REQUEST_BYTES_MAX, |_| pbft::frame_bytes_max()),
        );
        let NativeFrontState { cluster_id, member, capabilities, .. } = *self.state;
        let hello_response = HelloResponse::Accepted { cluster: cluster_id, member, capabilities };
        send_hello_response(stream, &hello_response).await.map_err(lost)?;
        Ok(inbox)
    }

    fn check_hello(&self, hello: &NativeHello) -> Result<(), String> {
        let (version, cluster_id) = (hello.version, self.state.cluster_id);
        if version != VERSION {
            return Err(format!(
                "the client speaks version {version} of the protocol and this member version \
                 {VERSION}; use a client of the same release"
            ));
        }
        match hello.cluster {
            Some(expected) if expected != cluster_id => {
                // A cluster restored from a backup has a new id and is rejected too, because the
                // client may have seen state that the backup lacks. A daemon must also not mistake
                // another cluster's apps for its own.
                Err(format!(
                    "this is cluster {cluster_id}, but the client expects {expected}; if it was restored \
                     from a backup, run `synod daemon restart` to accept the new cluster"
                ))
            }
            _ => Ok(()),
        }
    }
}

impl synod_serve::Front for NativeFront {
    fn serve(&self, connection: synod_serve::FrontConnection) -> BoxFuture<'static, ()> {
        Box::pin(self.clone().serve_client(connection))
    }
}

impl NativeFront {
    async fn serve_client(self, client: synod_serve::FrontConnection) {
        let mut stream = client.io;
        let handshake = tokio::select! {
            () = self.tasks.cancelled() => return,
            handshake = tokio::time::timeout(HELLO_TIMEOUT, self.handshake(&mut stream)) => handshake,
        };
        match handshake {
            Ok(Ok(inbox)) => {
                let connection = NativeServerConnection::new(Arc::clone(&self.state));
                let reason = connection.run(stream, inbox, self.tasks.cancelled()).await;
                tracing::debug!(reason, "a client's connection ended");
            }
            Ok(Err(reason)) => {
                tracing::debug!(reason, "a client was refused");
                let _ = tokio::time::timeout(CLOSE_TIMEOUT, reject(stream, reason)).await;
            }
            Err(_) => tracing::debug!("timed out waiting for a client's hello"),
        }
    }
}

async fn send_hello_response(
    stream: &mut (impl AsyncWrite + Unpin),
    hello_response: &HelloResponse,
) -> io::Result<()> {
    let mut out = Vec::new();
    push_frame(&mut out, HELLO_BYTES_MAX, hello_response)
        .expect("the hello response fits in a frame");
    stream.write_all(&out).await?;
    stream.flush().await
}

/// Sends the rejection and waits for the client to close. Closing with unread data would reset the
/// connection and could discard the message.
async fn reject(mut stream: impl AsyncRead + AsyncWrite + Unpin, reason: String) -> io::Result<()> {
    send_hello_response(&mut stream, &HelloResponse::Rejected { reason }).await?;
    stream.shutdown().await?;
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
}
