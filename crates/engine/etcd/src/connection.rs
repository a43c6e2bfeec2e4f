//! The connection to the cluster, which fails over when its member has no leader.

use std::future::Future;
use std::time::Duration;

use synod_etcd_proto::etcdserverpb::StatusRequest;
use synod_etcd_proto::etcdserverpb::lease_client::LeaseClient;
use synod_etcd_proto::etcdserverpb::watch_client::WatchClient;
use synod_task::{TaskKind, Tasks};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Response, Status};

use crate::auth::{AuthChannel, EtcdLogin};
use crate::connector::MemberConnector;
use crate::rpc::UnaryRequest;

/// The interval of leader checks. After [`LEADERLESS_MAX`] without a leader, which is longer than
/// an election, another member is tried.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(2);
const LEADERLESS_MAX: Duration = Duration::from_secs(4);

const LEADER_CHECK: TaskKind = TaskKind::long_running("etcd-member");

/// A connection to one member. It connects lazily, and reconnects after a failure.
#[derive(Clone, Debug)]
pub(crate) struct EtcdConnection {
    channel: watch::Receiver<AuthChannel>,
    /// The login and token used by the last [`Self::watch`].
    watch_login: Option<EtcdLogin>,
}

impl EtcdConnection {
    pub(crate) fn new(connector: MemberConnector, tasks: &Tasks) -> Self {
        let (sender, channel) = watch::channel(connector.auth_channel());
        tasks.spawn(LEADER_CHECK, fail_over_when_leaderless(connector, sender));
        Self { channel, watch_login: None }
    }

    pub(crate) fn unary<R: UnaryRequest>(
        &self,
        request: R,
    ) -> impl Future<Output = Result<R::Response, Status>> + use<R> {
        self.channel().unary(request)
    }

    pub(crate) fn lease(&self) -> LeaseClient<AuthChannel> {
        LeaseClient::new(self.channel()).max_decoding_message_size(usize::MAX)
    }

    /// Returns a watch client. The watch must be reopened when [`Self::member_changed`] completes.
    pub(crate) fn watch(&mut self) -> WatchClient<AuthChannel> {
        let mut channel = self.channel.borrow_and_update().clone();
        channel.login = channel.login.as_ref().map(EtcdLogin::pin_token);
        self.watch_login.clone_from(&channel.login);
        WatchClient::new(channel).max_decoding_message_size(usize::MAX)
    }

    /// Discards the token with which the last watch was rejected, so that the next call logs in
    /// again. Returns `false` if there is no login.
    pub(crate) fn renew_token(&self) -> bool {
        let channel = self.channel.borrow();
        let logins = channel.login.as_ref().zip(self.watch_login.as_ref());
        logins.inspect(|(login, rejected)| login.discard_token(&rejected.token())).is_some()
    }

    pub(crate) fn channel(&self) -> AuthChannel {
        self.channel.borrow().clone()
    }

    /// Completes once the connection has switched members since the last [`Self::watch`].
    pub(crate) async fn member_changed(&mut self) {
        if self.channel.changed().await.is_err() {
            // The leader check has stopped, because the store is shutting down.
            std::future::pending::<()>().await;
        }
    }
}

/// Switches away from a member that has lost its quorum. Such a member still accepts connections,
/// but its watches get no events.
async fn fail_over_when_leaderless(
    connector: MemberConnector,
    current: watch::Sender<AuthChannel>,
) {
    let mut leaderless_since = None;
    loop {
        tokio::select! {
            biased;
            () = current.closed() => return,
            () = tokio::time::sleep(LEADER_CHECK_INTERVAL) => {}
        }
        let channel = current.borrow().clone();
        let status = channel.unary(StatusRequest {}).await;
        // An unresponsive member needs no handling here: its connection breaks, and the next one
        // goes to another member.
        if !connector.has_multiple_endpoints() || status.map_or(true, |status| status.leader != 0) {
            leaderless_since = None;
        } else if leaderless_since.get_or_insert_with(Instant::now).elapsed() >= LEADERLESS_MAX {
            tracing::debug!("etcd member has no leader; trying the next member");
            current.send_modify(|channel| channel.channel = connector.channel());
            leaderless_since = None;
        }
    }
}

/// Awaits a call and discards its metadata. [`AuthChannel`] enforces the timeouts.
pub(crate) async fn into_message<T>(
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    call.await.map(Response::into_inner)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use synod_dial::SharedEndpoints;

    use super::*;
    use crate::EtcdCredentials;

    #[tokio::test]
    async fn concurrent_rejections_renew_token_once() {
        // This test sends no requests.
        let user = EtcdCredentials { name: "guest".into(), password: "secret".into() };
        let connector = MemberConnector::new(
            SharedEndpoints::from_addresses(["127.0.0.1:1"]),
            None,
            Some(user),
        );
        let mut one = EtcdConnection::new(connector, &Tasks::new());
        let mut other = one.clone();
        let token = |connection: &EtcdConnection| connection.channel().login.unwrap().token();
        let first = token(&one);
        one.watch();
        other.watch();
        assert!(one.renew_token());
        let second = token(&one);
        assert!(!Arc::ptr_eq(&first, &second));
        assert!(other.renew_token());
        assert!(Arc::ptr_eq(&second, &token(&other)), "the new token is kept");
        other.watch();
        assert!(other.renew_token());
        assert!(!Arc::ptr_eq(&second, &token(&other)));
    }
}
