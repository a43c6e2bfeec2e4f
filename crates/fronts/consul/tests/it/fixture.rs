//! A member with the API, and a client for it.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, Request};
use serde_json::Value;
use synod_consul::{AclConfig, AgentInfo, ConsulApi, ConsulFront, ConsulOptions};
use synod_http_client::{ClientBody, read_body, send_once};
use synod_member::{Member, MemberOptions};
use synod_serve::{ConnectionIo, Front, FrontConnection};
use synod_task::Tasks;
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// Long enough for a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// The agent `node1` at 127.0.0.1, in datacenter `dc1`.
pub(crate) struct Fixture {
    pub(crate) api: ConsulApi,
    pub(crate) client: Client,
    pub(crate) tasks: Tasks,
    pub(crate) member: Arc<Member>,
    directory: Arc<TempDir>,
}

impl Fixture {
    pub(crate) async fn start() -> Self {
        Self::open(None).await
    }

    pub(crate) async fn with_acl(acl: AclConfig) -> Self {
        Self::open(Some(acl)).await
    }

    /// Starts another agent on the same store, without ACLs.
    pub(crate) async fn add_agent(&self, node: &str) -> Self {
        Self::on_member(self.member.clone(), self.directory.clone(), node, None).await
    }

    async fn open(acl: Option<AclConfig>) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let member = Member::open(MemberOptions::new(directory.path())).unwrap();
        Self::on_member(Arc::new(member), Arc::new(directory), "node1", acl).await
    }

    async fn on_member(
        member: Arc<Member>,
        directory: Arc<TempDir>,
        node: &str,
        acl: Option<AclConfig>,
    ) -> Self {
        let tasks = Tasks::new();
        let agent = AgentInfo { node: node.into(), address: "127.0.0.1".into(), is_server: true };
        let options = ConsulOptions { datacenter: "dc1".into(), acl, agent: Some(agent.clone()) };
        let api =
            ConsulApi::start(Arc::new(member.store()), Arc::new(member.cluster()), options, &tasks);
        let api = api.await.unwrap();
        let client = Client(ConsulFront::new(Arc::new(api.clone()), agent, &tasks));
        Self { api, client, tasks, member, directory }
    }

    /// Starts a query, and waits until it blocks. Adds the current index, unless `path` has an index
    /// or a hash. No other query may wake meanwhile.
    pub(crate) async fn block(&self, path: &str) -> JoinHandle<Reply> {
        let mut path = path.to_owned();
        if !path.contains("index=") && !path.contains("hash=") {
            let separator = if path.contains('?') { '&' } else { '?' };
            path = format!("{path}{separator}index={}", self.get(&path).await.index());
        }
        let (client, before) = (self.client.clone(), self.api.blocked_queries());
        let query = tokio::spawn(async move { client.get(&path).await });
        while self.api.blocked_queries() <= before {
            assert!(!query.is_finished(), "the query did not block: {:?}", query.await);
            sleep(Duration::from_millis(1)).await;
        }
        query
    }
}

impl Deref for Fixture {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}

/// Sends each request on a new in-process connection.
#[derive(Clone)]
pub(crate) struct Client(ConsulFront);

impl Client {
    pub(crate) async fn get(&self, path: &str) -> Reply {
        self.send("GET", path, &[], "").await
    }

    pub(crate) async fn put(&self, path: &str, body: &str) -> Reply {
        self.send("PUT", path, &[], body).await
    }

    pub(crate) async fn delete(&self, path: &str) -> Reply {
        self.send("DELETE", path, &[], "").await
    }

    pub(crate) async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Reply {
        let (client, server) = tokio::io::duplex(4 << 20);
        let connection = FrontConnection::new(ConnectionIo::Pipe(server));
        tokio::spawn(self.0.serve(FrontConnection { is_local: true, ..connection }));
        let request = Request::builder().method(method).uri(path);
        let request =
            headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let request = request.body(ClientBody::Full(body.to_owned().into())).unwrap();
        let response = timeout(TIMEOUT, send_once(Box::new(client), request)).await;
        let response = response.unwrap_or_else(|_| panic!("{method} {path} timed out"));
        let (head, body) = response.unwrap().into_parts();
        let body = String::from_utf8(read_body(body, usize::MAX).await.unwrap().into()).unwrap();
        Reply { status: head.status.as_u16(), headers: head.headers, body }
    }
}

#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) body: String,
    headers: HeaderMap,
}

impl Reply {
    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|_| panic!("expected JSON: {self:?}"))
    }

    #[track_caller]
    pub(crate) fn index(&self) -> u64 {
        self.header("x-consul-index")
            .unwrap_or_else(|| panic!("expected an index: {self:?}"))
            .parse()
            .unwrap()
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().unwrap())
    }
}
