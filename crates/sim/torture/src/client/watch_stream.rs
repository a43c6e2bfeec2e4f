//! One stream of the etcd API's watches, with one watcher that asks now and then how far it is.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use synod_etcd_proto::etcdserverpb::watch_client::WatchClient;
use synod_etcd_proto::etcdserverpb::watch_request::RequestUnion;
use synod_etcd_proto::etcdserverpb::{
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use tokio::sync::oneshot;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(700);

/// A watcher's stream. Dropping it leaves.
pub(crate) struct EtcdWatchStream {
    responses: Streaming<WatchResponse>,
    /// Ends the requests with the stream: as long as one side of it is in use, it is not closed.
    _close_tx: oneshot::Sender<()>,
}

impl EtcdWatchStream {
    /// Asks a member for a watcher.
    pub(crate) async fn open(create: WatchCreateRequest, member: Channel) -> Result<Self, Status> {
        let request = |union| WatchRequest { request_union: Some(union) };
        let create = request(RequestUnion::CreateRequest(create));
        let progress = move |()| async move {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            let progress = RequestUnion::ProgressRequest(WatchProgressRequest {});
            Some((WatchRequest { request_union: Some(progress) }, ()))
        };
        let (close_tx, close_rx) = oneshot::channel::<()>();
        let requests = stream::iter([create]).chain(stream::unfold((), progress).boxed());
        let response = WatchClient::new(member).watch(requests.take_until(close_rx)).await?;
        Ok(Self { responses: response.into_inner(), _close_tx: close_tx })
    }

    /// The next response; `None` when there will be no more.
    pub(crate) async fn message(&mut self) -> Result<Option<WatchResponse>, Status> {
        self.responses.message().await
    }
}
