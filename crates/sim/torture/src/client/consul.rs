//! Clients of Consul's API. They contend for a lock, change keys and services, and read indexes.

use std::time::Duration;

use futures_util::future::{join, join_all};
use http::Request;
use serde_json::{Value, json};
use synod_base::Xoshiro256;
use synod_http_client::{ClientBody, read_body, send_once};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::client::load::RoundContext;
use crate::history::{ConsulHistory, IndexRecord, LockRecord, Micros};

/// Consul's minimum.
const TTL: Duration = Duration::from_secs(10);
/// Short, so that a client soon tries another member and leaves requests in flight.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of lock clients, and of index clients.
const CLIENTS: usize = 3;

/// Runs the clients until the round is over.
pub(crate) async fn run(
    members: Vec<String>,
    mut rng: Xoshiro256,
    round: RoundContext,
) -> ConsulHistory {
    let mut client = || ConsulClient { members: &members, rng: rng.fork(0), round: &round };
    let locks = join_all((0..CLIENTS).map(|_| client().hold_locks()));
    let reads = join_all((0..CLIENTS).map(|_| client().read_indexes()));
    let (locks, reads) = join(locks, reads).await;
    ConsulHistory { locks: locks.concat(), reads: reads.concat() }
}

struct ConsulClient<'a> {
    members: &'a [String],
    rng: Xoshiro256,
    round: &'a RoundContext,
}

impl ConsulClient<'_> {
    async fn hold_locks(mut self) -> Vec<LockRecord> {
        let mut records = Vec::new();
        while !self.round.is_over() {
            let behavior = self.choose(&["release", "delete"]);
            let body =
                json!({"TTL": format!("{TTL:?}"), "LockDelay": "20ms", "Behavior": behavior});
            let live_until = self.round.clock.now() + TTL.as_micros() as Micros;
            let created = self.put("session/create", &body).await.unwrap_or_default();
            let Some(session) = created["ID"].as_str() else { continue };
            records.extend(self.hold_lock(session, live_until).await);
            let destroy = format!("session/destroy/{session}");
            while self.put(&destroy, &Value::Null).await.is_none() && !self.round.is_over() {}
        }
        records
    }

    async fn hold_lock(&mut self, session: &str, live_until: Micros) -> Option<LockRecord> {
        let lock = format!("r{}/lock", self.round.number);
        let acquire = json!([{"KV": {"Verb": "lock", "Key": lock, "Session": session}}]);
        let acquired = self.put("txn", &acquire).await?;
        let token = acquired["Results"][0]["KV"]["ModifyIndex"].as_u64()?;
        let from = self.round.clock.now();
        sleep(Duration::from_millis(self.rng.below(200))).await;
        let until = live_until.min(self.round.clock.now());
        if self.rng.below(2) == 0 {
            self.put(&format!("kv/{lock}?release={session}"), &Value::Null).await;
        }
        let client = format!("Consul session {session}");
        Some(LockRecord { client, lock, token, from, until, guarded: Vec::new() })
    }

    async fn read_indexes(mut self) -> Vec<IndexRecord> {
        let root = format!("kv/r{}", self.round.number);
        let paths: [&str; _] = [
            &format!("{root}/lock?"),
            &format!("{root}/k/a?"),
            &format!("{root}/k/?recurse"),
            &format!("{root}/?keys"),
            "session/list?",
            "catalog/services?",
            "health/service/web?passing",
        ];
        let mut records = Vec::new();
        while !self.round.is_over() {
            if self.rng.below(3) == 0 {
                self.write(&root).await;
            }
            let (path, mode) = (self.choose(&paths), self.choose(&["", "&consistent", "&stale"]));
            let sent = self.round.clock.now();
            if let Some((index, body)) =
                self.send("GET", &format!("{path}{mode}"), String::new()).await
            {
                let (completed, may_be_stale) = (self.round.clock.now(), mode == "&stale");
                records.push(IndexRecord {
                    path: path.into(),
                    may_be_stale,
                    sent,
                    completed,
                    index,
                    body,
                });
            }
        }
        records
    }

    async fn write(&mut self, root: &str) {
        let (id, status) = (self.choose(&["a", "b", "c"]), self.choose(&["passing", "critical"]));
        let registration = json!({
            "Node": "external",
            "Address": "192.0.2.1",
            "Service": {"ID": id, "Service": "web"},
            "Check": {"CheckID": id, "Name": id, "ServiceID": id, "Status": status},
        });
        let (method, path, body) = match self.rng.below(7) {
            0 => ("DELETE", format!("{root}/k/{id}"), Value::Null),
            1 => ("DELETE", format!("{root}/k?recurse"), Value::Null),
            2 => ("PUT", "catalog/register".into(), registration),
            3 => ("PUT", "catalog/deregister".into(), json!({"Node": "external", "ServiceID": id})),
            _ => ("PUT", format!("{root}/k/{id}"), self.round.allocate_serial().into()),
        };
        self.send(method, &path, body.to_string()).await;
    }

    async fn put(&mut self, path: &str, body: &Value) -> Option<Value> {
        serde_json::from_str(&self.send("PUT", path, body.to_string()).await?.1).ok()
    }

    /// Calls a random member after a pause. Returns the index, or 0, and the body of a 200 or 404.
    async fn send(&mut self, method: &str, path: &str, body: String) -> Option<(u64, String)> {
        sleep(Duration::from_millis(self.rng.below(40))).await;
        let member = &self.members[self.rng.below(self.members.len() as u64) as usize];
        let request =
            Request::builder().method(method).uri(format!("/v1/{path}")).header("host", member);
        let request = request.body(ClientBody::Full(body.into())).expect("the request is valid");
        let call = async {
            let stream = TcpStream::connect(member).await.ok()?;
            let (head, body) = send_once(Box::new(stream), request).await.ok()?.into_parts();
            let body =
                String::from_utf8_lossy(&read_body(body, usize::MAX).await.ok()?).into_owned();
            let index = head
                .headers
                .get("x-consul-index")
                .and_then(|index| index.to_str().ok()?.parse().ok());
            matches!(head.status.as_u16(), 200 | 404).then_some((index.unwrap_or(0), body))
        };
        timeout(REQUEST_TIMEOUT, call).await.ok()?
    }

    fn choose<T: Copy>(&mut self, options: &[T]) -> T {
        options[self.rng.below(options.len() as u64) as usize]
    }
}
