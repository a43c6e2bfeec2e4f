//! Sends the credentials from a daemon to each of its data planes, including retiring ones.
//!
//! Each data plane has a socket pair for this, so that a large value delays no control message. The
//! daemon sends a length of eight bytes and JSON. The data plane responds with one byte once its
//! requests use the value.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use parking_lot::Mutex;
use synod_task::{TaskKind, Tasks};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::watch;

use crate::{Gateway, GatewayCredentials};

const FEED_TASK: TaskKind = TaskKind::transient("credential-feed");

/// The daemon's side.
pub struct CredentialPublisher {
    /// A version and its value. Version 0 is never sent, so a data plane keeps the previous
    /// daemon's credentials until this one has read them.
    current: watch::Sender<(u64, Arc<GatewayCredentials>)>,
    /// The version that each data plane uses. A channel closes when its data plane exits.
    confirmed: Mutex<Vec<watch::Receiver<u64>>>,
    tasks: Tasks,
}

impl CredentialPublisher {
    pub(super) fn new() -> Self {
        Self { current: watch::Sender::default(), confirmed: Mutex::default(), tasks: Tasks::new() }
    }

    /// Replaces the credentials. A new data plane does not serve before the first call.
    pub fn publish(&self, credentials: GatewayCredentials) {
        self.current.send_if_modified(|(version, current)| {
            let is_new = *version == 0 || **current != credentials;
            if is_new {
                (*version, *current) = (*version + 1, Arc::new(credentials));
            }
            is_new
        });
    }

    /// Waits until every connected data plane uses the current credentials, or newer ones.
    pub async fn wait_until_applied(&self) {
        let version = self.current.borrow().0;
        let planes = self.confirmed.lock().clone();
        for mut plane in planes {
            let _ = plane.wait_for(|confirmed| *confirmed >= version).await;
        }
    }

    /// Starts a feed, and returns the data plane's end.
    pub(super) fn open_feed(&self) -> io::Result<UnixStream> {
        let (ours, theirs) = UnixStream::pair()?;
        let (confirmed, receiver) = watch::channel(0);
        let mut planes = self.confirmed.lock();
        planes.retain(|plane| plane.has_changed().is_ok());
        planes.push(receiver);
        let feed = send_changes(ours, self.current.subscribe(), confirmed);
        // The control connection reports the data plane's exit.
        self.tasks.spawn(FEED_TASK, async { drop(feed.await) });
        Ok(theirs)
    }
}

async fn send_changes(
    mut stream: UnixStream,
    mut current: watch::Receiver<(u64, Arc<GatewayCredentials>)>,
    confirmed: watch::Sender<u64>,
) -> io::Result<()> {
    loop {
        let (version, credentials) = current.borrow_and_update().clone();
        if version > 0 {
            let json = serde_json::to_vec(&*credentials)?;
            stream.write_u64(json.len() as u64).await?;
            stream.write_all(&json).await?;
            stream.read_u8().await?;
            confirmed.send_replace(version);
        }
        tokio::select! {
            biased;
            _ = stream.read_u8() => return Ok(()),
            changed = current.changed() => changed.map_err(io::Error::other)?,
        }
    }
}

/// The data plane's side.
pub(super) struct CredentialFeed(UnixStream);

impl CredentialFeed {
    pub(super) fn new(socket: OwnedFd) -> io::Result<Self> {
        UnixStream::from_std(socket.into()).map(Self)
    }

    /// Receives a value, which the caller must apply and [confirm](Self::confirm).
    pub(super) async fn receive(&mut self) -> io::Result<Arc<GatewayCredentials>> {
        let (len, mut json) = (self.0.read_u64().await?, Vec::new());
        (&mut self.0).take(len).read_to_end(&mut json).await?;
        // The parser's message may quote a value.
        serde_json::from_slice(&json).map(Arc::new).map_err(|_| io::ErrorKind::InvalidData.into())
    }

    pub(super) async fn confirm(&mut self) {
        // If the daemon is gone, the next read fails.
        let _ = self.0.write_u8(0).await;
    }

    /// Applies each further value to `gateway`, until the daemon exits.
    pub(super) fn spawn(mut self, gateway: Arc<Gateway>, tasks: &Tasks) {
        tasks.spawn(FEED_TASK, async move {
            while let Ok(credentials) = self.receive().await {
                gateway.set_credentials(credentials);
                self.confirm().await;
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::GatewaySecret;

    #[tokio::test]
    async fn waits_until_each_data_plane_confirms_or_exits() {
        let publisher = CredentialPublisher::new();
        let [mut first, second] = [(); 2].map(|()| CredentialFeed(publisher.open_feed().unwrap()));
        let mut credentials = GatewayCredentials::default();
        // Larger than the socket's buffer.
        credentials.insert_secret("shop", "key", GatewaySecret::new(vec![255; 1 << 17]));
        publisher.publish(credentials.clone());
        assert_eq!(*first.receive().await.unwrap(), credentials);
        drop(second);
        assert!(publisher.wait_until_applied().now_or_never().is_none());
        first.confirm().await;
        publisher.wait_until_applied().await;
        publisher.publish(credentials);
        assert!(publisher.wait_until_applied().now_or_never().is_some());
    }
}
