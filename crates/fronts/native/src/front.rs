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

use crate::connection::Connection;
use crate::party;
use crate::shared::Shared;

/// How long a client may take to say what it wants.
const HELLO_TIME_MAX: Duration = Duration::from_secs(5);

/// How long a client that is refused has to read why.
const FAREWELL_TIME_MAX: Duration = Duration::from_secs(1);

/// The native protocol over a store. Clones are the same front.
#[derive(Clone)]
pub struct Front {
    shared: Arc<Shared>,
    tasks: Tasks,
}

impl Front {
    /// A front over `store`, whose members `cluster` speaks for. It runs below `tasks`.
    ///
    /// # Errors
    /// When the member can't say who it is, or runs PBFT, which needs [`Self::for_party`].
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
    pub async fn for_party(
        store: Arc<dyn Store>,
        party: Arc<dyn PbftService>,
        tasks: &Tasks,
    ) -> Result<Self, Error> {
        Self::open(store, party.clone(), Some(party), tasks).await
    }

    async fn open(
        store: Arc<dyn Store>,
        cluster: Arc<dyn Cluster>,
        party: Option<Arc<dyn PbftService>>,
        tasks: &Tasks,
    ) -> Result<Self, Error> {
        let status = cluster.status().await?;
        let shared = Shared {
            capabilities: party.as_ref().map_or_else(|| store.capabilities(), |_| SIGNED_ONLY),
            party,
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
    pub fn signing_with(mut self, key: impl Signer + 'static) -> Self {
        Arc::make_mut(&mut self.shared).signer = Some(Arc::new(key));
        self
    }

    /// Says who is here, if the client speaks this protocol and looks for this cluster.
    async fn greet(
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
        self.check(&hello)?;
        inbox.set_limit(
            self.shared.party.as_ref().map_or(REQUEST_BYTES_MAX, |_| party::frame_max()),
        );
        let Shared { id, member, capabilities, .. } = *self.shared;
        let welcome = HelloResponse::Accepted { cluster: id, member, capabilities };
        write(stream, &welcome).await.map_err(lost)?;
        Ok(inbox)
    }

    fn check(&self, hello: &NativeHello) -> Result<(), String> {
        let (theirs, id) = (hello.version, self.shared.id);
        if theirs != VERSION {
            return Err(format!(
                "the client speaks version {theirs} of the protocol and this member version \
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

impl synod_serve::Front for Front {
    fn serve(&self, connection: synod_serve::FrontConnection) -> BoxFuture<'static, ()> {
        Box::pin(self.clone().serve_client(connection))
    }
}

impl Front {
    async fn serve_client(self, client: synod_serve::FrontConnection) {
        let mut stream = client.io;
        let greeted = tokio::select! {
            () = self.tasks.cancelled() => return,
            greeted = tokio::time::timeout(HELLO_TIME_MAX, self.greet(&mut stream)) => greeted,
        };
        match greeted {
            Ok(Ok(inbox)) => {
                let connection = Connection::new(Arc::clone(&self.shared));
                let why = connection.run(stream, inbox, self.tasks.cancelled()).await;
                tracing::debug!(why, "a client's connection ended");
            }
            Ok(Err(why)) => {
                tracing::debug!(why, "a client was refused");
                let _ = tokio::time::timeout(FAREWELL_TIME_MAX, refuse(stream, why)).await;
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
async fn refuse(mut stream: impl AsyncRead + AsyncWrite + Unpin, reason: String) -> io::Result<()> {
    write(&mut stream, &HelloResponse::Rejected { reason }).await?;
    stream.shutdown().await?;
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
}
