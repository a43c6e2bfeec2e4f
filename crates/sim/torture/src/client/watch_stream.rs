//! An etcd watch stream with a single watcher that periodically requests progress notifications.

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

/// Dropping the stream closes the watch.
pub(crate) struct EtcdWatchStream {
    responses: Streaming<WatchResponse>,
    /// Ends the request stream on drop. The gRPC stream stays open while either direction is in
    /// use.
    _close_tx: oneshot::Sender<()>,
}

impl EtcdWatchStream {
    pub(crate) async fn open(create: WatchCreateRequest, channel: Channel) -> Result<Self, Status> {
        let request = |union| WatchRequest { request_union: Some(union) };
        let create = request(RequestUnion::CreateRequest(create));
        let progress = move |()| async move {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            let progress = RequestUnion::ProgressRequest(WatchProgressRequest {});
            Some((WatchRequest { request_union: Some(progress) }, ()))
        };
        let (close_tx, close_rx) = oneshot::channel::<()>();
        let requests = stream::iter([create]).chain(stream::unfold((), progress).boxed());
        let response = WatchClient::new(channel).watch(requests.take_until(close_rx)).await?;
        Ok(Self { responses: response.into_inner(), _close_tx: close_tx })
    }

    /// Returns the next response, or `None` at the end of the stream.
    pub(crate) async fn message(&mut self) -> Result<Option<WatchResponse>, Status> {
        self.responses.message().await
    }
}
