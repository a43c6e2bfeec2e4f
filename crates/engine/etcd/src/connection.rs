//! The way to the cluster.

use std::future::Future;
use std::time::Duration;

use synod_etcd_proto::etcdserverpb::StatusRequest;
use synod_etcd_proto::etcdserverpb::lease_client::LeaseClient;
use synod_etcd_proto::etcdserverpb::watch_client::WatchClient;
use synod_task::{TaskKind, Tasks};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Response, Status};

use crate::members::Members;
use crate::rpc::UnaryRequest;
use crate::user::{Caller, Login};

/// How often the member is asked whether it knows a leader, and how long it may know none before another
/// one is tried: elections are shorter.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);
const LEADERLESS_MAX: Duration = Duration::from_secs(4);

const LOOK: TaskKind = TaskKind::lasting("etcd-member");

/// A connection to one of the members, made when it is needed and again when it breaks.
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    caller: watch::Receiver<Caller>,
    /// With what token the last [`Self::watch`] is opened.
    watching: Option<Login>,
}

impl Connection {
    pub(crate) fn new(members: Members, tasks: &Tasks) -> Self {
        let (sender, caller) = watch::channel(members.caller());
        tasks.spawn(LOOK, leave_the_leaderless(members, sender));
        Self { caller, watching: None }
    }

    pub(crate) fn unary<R: UnaryRequest>(
        &self,
        request: R,
    ) -> impl Future<Output = Result<R::Response, Status>> + use<R> {
        self.caller().unary(request)
    }

    pub(crate) fn lease(&self) -> LeaseClient<Caller> {
        LeaseClient::new(self.caller()).max_decoding_message_size(usize::MAX)
    }

    /// For a watch, which is to be opened anew when [`Self::moved`] says so.
    pub(crate) fn watch(&mut self) -> WatchClient<Caller> {
        let mut caller = self.caller.borrow_and_update().clone();
        caller.login = caller.login.as_ref().map(Login::with_token_of_now);
        self.watching.clone_from(&caller.login);
        WatchClient::new(caller).max_decoding_message_size(usize::MAX)
    }

    /// Has the next call get another token than the last watch, which was refused. Answers whether there
    /// are any.
    pub(crate) fn renew_token(&self) -> bool {
        let caller = self.caller.borrow();
        let logins = caller.login.as_ref().zip(self.watching.as_ref());
        logins.inspect(|(login, refused)| login.renew(&refused.token())).is_some()
    }

    pub(crate) fn caller(&self) -> Caller {
        self.caller.borrow().clone()
    }

    /// Completes when another member is used than at the last [`Self::watch`].
    pub(crate) async fn moved(&mut self) {
        if self.caller.changed().await.is_err() {
            // Nobody looks any more, since the store's tasks are ending.
            std::future::pending::<()>().await;
        }
    }
}

/// Leaves a member that has lost the others: it accepts connections and holds watches that never see
/// anything.
async fn leave_the_leaderless(members: Members, current: watch::Sender<Caller>) {
    let mut since = None;
    loop {
        tokio::select! {
            biased;
            () = current.closed() => return,
            () = tokio::time::sleep(LOOK_INTERVAL) => {}
        }
        let caller = current.borrow().clone();
        let status = caller.unary(StatusRequest {}).await;
        // Without an answer the connection breaks, and the next one is made to another member.
        if !members.are_several() || status.map_or(true, |status| status.leader != 0) {
            since = None;
        } else if since.get_or_insert_with(Instant::now).elapsed() >= LEADERLESS_MAX {
            tracing::debug!("this member of etcd knows no leader; the next one is tried");
            current.send_modify(|caller| caller.channel = members.channel());
            since = None;
        }
    }
}

/// What is answered to a call, without what comes with it. The [`Caller`] sees to it that nobody waits for
/// ever.
pub(crate) async fn answer<T>(
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    call.await.map(Response::into_inner)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use synod_dial::SharedEndpoints;

    use super::*;
    use crate::User;

    #[tokio::test]
    async fn of_watches_that_are_refused_together_one_gets_another_token() {
        // Nobody is asked here.
        let user = User { name: "guest".into(), password: "secret".into() };
        let members =
            Members::new(SharedEndpoints::from_addresses(["127.0.0.1:1"]), None, Some(user));
        let mut one = Connection::new(members, &Tasks::new());
        let mut other = one.clone();
        let token = |connection: &Connection| connection.caller().login.unwrap().token();
        let first = token(&one);
        one.watch();
        other.watch();
        assert!(one.renew_token());
        let second = token(&one);
        assert!(!Arc::ptr_eq(&first, &second));
        assert!(other.renew_token());
        assert!(Arc::ptr_eq(&second, &token(&other)), "it was good");
        other.watch();
        assert!(other.renew_token());
        assert!(!Arc::ptr_eq(&second, &token(&other)));
    }
}
