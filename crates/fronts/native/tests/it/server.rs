//! A single-member test server.

use std::net::SocketAddr;
use std::sync::Arc;

use synod_member::{Member, MemberOptions};
use synod_native::NativeFront;
use synod_remote::RemoteStore;
use synod_serve::{ConnectionLimit, ConnectionMetrics, FrontListener, FrontServer};
use synod_task::Tasks;

/// A member in a temporary directory, served by a native front.
pub(crate) struct NativeTestServer {
    pub(crate) member: Member,
    pub(crate) address: SocketAddr,
    pub(crate) tasks: Tasks,
    _directory: tempfile::TempDir,
}

impl NativeTestServer {
    pub(crate) async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut options = MemberOptions::new(directory.path().join("data"));
        // Default segments would take 64 MiB of disk for a log of a few entries.
        options.replica.segment_bytes = 1 << 20;
        let member = Member::open(options).unwrap();
        let tasks = Tasks::new();
        let address = serve(&member, &tasks).await;
        Self { member, address, tasks, _directory: directory }
    }

    /// Connects a client directly to the front.
    pub(crate) async fn client(&self) -> RemoteStore {
        connect([self.address]).await
    }
}

/// Starts a native front for `member` and returns its address. A member may have several.
pub(crate) async fn serve(member: &Member, tasks: &Tasks) -> SocketAddr {
    let (store, cluster) = (Arc::new(member.store()), Arc::new(member.cluster()));
    let front = NativeFront::new(store, cluster, tasks).await.unwrap();
    let listener = FrontListener::tcp(synod_testkit::reserved_address()).await.unwrap();
    let address = listener.address().unwrap();
    FrontServer::new("native", [listener], &ConnectionLimit::new(64), front)
        .start(&ConnectionMetrics::default(), tasks);
    address
}

pub(crate) async fn connect(endpoints: impl IntoIterator<Item = SocketAddr>) -> RemoteStore {
    let endpoints = endpoints.into_iter().map(|address| address.to_string());
    RemoteStore::connect(synod_remote::RemoteOptions::new(endpoints)).await.unwrap()
}
