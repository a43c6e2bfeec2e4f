//! Who may connect, and the tasks that serve them.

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
use crate::shared::NativeFrontState;

/// How long a client may take to say what it wants.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a client that is refused has to read why.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The native protocol over a store. Clones are the same front.
#[derive(Clone)]
pub struct NativeFront {
    shared: Arc<NativeFrontState>,
    tasks: Tasks,
}

impl NativeFront {
    /// A front over `store`, whose members `cluster` speaks for. It runs below `tasks`.
    ///
    /// # Errors
    /// When the member can't say who it is, or runs PBFT, which needs [`Self::for_pbft`].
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
    /// If the member's status cannot be read.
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
        let shared = NativeFrontState {
            capabilities: pbft.as_ref().map_or_else(|| store.capabilities(), |_| SIGNED_ONLY),
            pbft,
            signer: None,
            store,
            cluster,
            id: status.cluster,
            member: status.id,
        };
        Ok(Self { shared: Arc::new(shared), tasks: tasks.child() })
    }

    /// The same front, which signs statements for receipts with `key`. Only a Raft store needs it.
    #[must_use]
    pub fn with_signer(mut self, key: impl Signer + 'static) -> Self {
        Arc::make_mut(&mut self.shared).signer = Some(Arc::new(key));
        self
    }

    /// Says who is here, if the client speaks this protocol and looks for this cluster.
    async fn handshake(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> Result<FrameBuffer, String> {
        let lost = |error: io::Error| format!("the connection was lost: {error}");
        let mut preface = [0; PREFACE.len()];
        // A byte first: who speaks something else may not send eight.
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
        inbox.set_limit(self.shared.pbft.as_ref().map_or(REQUEST_BYTES_MAX, |_| pbft::frame_max()));
        let NativeFrontState { id, member, capabilities, .. } = *self.shared;
        let welcome = HelloResponse::Accepted { cluster: id, member, capabilities };
        write(stream, &welcome).await.map_err(lost)?;
        Ok(inbox)
    }

    fn check_hello(&self, hello: &NativeHello) -> Result<(), String> {
        let (version, id) = (hello.version, self.shared.id);
        if version != VERSION {
            return Err(format!(
                "the client speaks version {version} of the protocol and this member version \
                 {VERSION}; use a client of the same release"
            ));
        }
        match hello.cluster {
            Some(wanted) if wanted != id => {
                // It may know what no backup has, and must not take the apps of another for its own.
                Err(format!(
                    "this is cluster {id}, and the client looks for {wanted}; if it was restored from a \
                     backup, `synod daemon restart` has the client take it"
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
                let connection = NativeServerConnection::new(Arc::clone(&self.shared));
                let reason = connection.run(stream, inbox, self.tasks.cancelled()).await;
                tracing::debug!(reason, "a client's connection ended");
            }
            Ok(Err(reason)) => {
                tracing::debug!(reason, "a client was refused");
                let _ = tokio::time::timeout(CLOSE_TIMEOUT, reject(stream, reason)).await;
            }
            Err(_) => tracing::debug!("a client did not say what it wants"),
        }
    }
}

async fn write(stream: &mut (impl AsyncWrite + Unpin), welcome: &HelloResponse) -> io::Result<()> {
    let mut out = Vec::new();
    push_frame(&mut out, HELLO_BYTES_MAX, welcome).expect("a welcome is short");
    stream.write_all(&out).await?;
    stream.flush().await
}

/// Says why, and waits until the client has closed: a connection that ends while something is unread
/// takes the last words with it.
async fn reject(mut stream: impl AsyncRead + AsyncWrite + Unpin, reason: String) -> io::Result<()> {
    write(&mut stream, &HelloResponse::Rejected { reason }).await?;
    stream.shutdown().await?;
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
}
