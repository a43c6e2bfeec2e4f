//! Tests of the Watch service. Ids such as E5 refer to the etcd bugs in
//! `docs/internals/etcd-bugs.md`.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::{iter, pending, unfold};
use prost::Message;
use synod_etcd::EtcdFrontOptions;
use synod_etcd_proto::etcdserverpb::request_op::Request;
use synod_etcd_proto::etcdserverpb::watch_create_request::FilterType;
use synod_etcd_proto::etcdserverpb::watch_request::RequestUnion;
use synod_etcd_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest,
    RequestOp, TxnRequest, WatchCancelRequest, WatchCreateRequest, WatchProgressRequest,
    WatchRequest, WatchResponse,
};
use synod_etcd_proto::health::HealthCheckRequest;
use synod_etcd_proto::health::health_client::HealthClient;
use synod_etcd_proto::mvccpb::{Event, event::EventType};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::{Code, Response, Status, Streaming};

use crate::http::fetch;
use crate::test_server::{EtcdTestServer, TIMEOUT, assert_rejected, bytes, origin, text};

struct TestWatchStream {
    requests: mpsc::UnboundedSender<WatchRequest>,
    /// The pending call. A server may not respond until it has received a request.
    opening: Option<JoinHandle<Result<Response<Streaming<WatchResponse>>, Status>>>,
    responses: Option<Streaming<WatchResponse>>,
}

impl TestWatchStream {
    fn open(server: &EtcdTestServer) -> Self {
        let (requests, receiver) = mpsc::unbounded_channel();
        let request_stream =
            unfold(receiver, async |mut receiver| Some((receiver.recv().await?, receiver)));
        let mut client = server.watch();
        let opening = tokio::spawn(async move { client.watch(Box::pin(request_stream)).await });
        Self { requests, opening: Some(opening), responses: None }
    }

    fn send(&self, request: RequestUnion) {
        self.requests.send(WatchRequest { request_union: Some(request) }).unwrap();
    }

    fn send_create(&self, create: WatchCreateRequest) {
        self.send(RequestUnion::CreateRequest(create));
    }

    /// Starts a watcher and returns its id.
    async fn create_watcher(&mut self, create: WatchCreateRequest) -> i64 {
        self.send_create(create);
        let created = self.next().await;
        assert!(created.created && !created.canceled && created.events.is_empty(), "{created:?}");
        created.watch_id
    }

    async fn next(&mut self) -> WatchResponse {
        self.message().await.unwrap().expect("the stream is open")
    }

    /// Returns the next response, or the stream's end or error.
    async fn message(&mut self) -> Result<Option<WatchResponse>, Status> {
        let next = async {
            if let Some(opening) = self.opening.take() {
                self.responses = Some(opening.await.unwrap()?.into_inner());
            }
            self.responses.as_mut().expect("the stream is open").message().await
        };
        tokio::time::timeout(TIMEOUT, next).await.expect("timed out waiting for a response")
    }

    /// Returns the next `count` events of one watcher, as `<revision> <key>=<value>` or
    /// `<revision> -<key>`.
    async fn next_events(&mut self, watch_id: i64, count: usize) -> Vec<String> {
        let mut lines = Vec::new();
        while lines.len() < count {
            let response = self.next().await;
            assert_eq!((response.watch_id, response.canceled), (watch_id, false), "{response:?}");
            let events = events(&response);
            let last = events.last().expect("the response has events").kv.as_ref().unwrap();
            assert!(response.header.unwrap().revision >= last.mod_revision);
            lines.extend(events.iter().map(format_event));
        }
        lines
    }
}

fn events(response: &WatchResponse) -> Vec<Event> {
    response.events.iter().map(|event| Event::decode(&**event).unwrap()).collect()
}

fn format_event(event: &Event) -> String {
    let kv = event.kv.as_ref().unwrap();
    let key = text(&kv.key);
    match event.r#type() {
        EventType::Delete => format!("{} -{key}", kv.mod_revision),
        EventType::Put => format!("{} {key}={}", kv.mod_revision, text(&kv.value)),
    }
}

fn watch_key(key: &str) -> WatchCreateRequest {
    WatchCreateRequest { key: bytes(key), ..WatchCreateRequest::default() }
}

fn watch_all() -> WatchCreateRequest {
    WatchCreateRequest { range_end: bytes("\0"), ..watch_key("\0") }
}

fn put_op(key: &str) -> RequestOp {
    let put = PutRequest { key: bytes(key), ..PutRequest::default() };
    RequestOp { request: Some(Request::RequestPut(put)) }
}

async fn delete(server: &EtcdTestServer, key: &str) -> i64 {
    let delete = DeleteRangeRequest { key: bytes(key), ..DeleteRangeRequest::default() };
    server.kv().delete_range(delete).await.unwrap().into_inner().header.unwrap().revision
}

/// Requests progress until all watchers reach `revision`. As in etcd, a request is ignored while a
/// watcher lags, so Kubernetes also retries.
async fn wait_for_progress(stream: &mut TestWatchStream, revision: i64) -> WatchResponse {
    let poll = async {
        loop {
            stream.send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
            let next = tokio::time::timeout(Duration::from_millis(100), stream.next());
            let Ok(response) = next.await else { continue };
            assert!(response.events.is_empty(), "{response:?}");
            if response.header.unwrap().revision >= revision {
                return response;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, poll).await.expect("the watchers catch up")
}

#[tokio::test]
async fn multiplexes_watchers_on_one_stream() {
    let server = EtcdTestServer::new().await;
    server.put("a", "before").await;
    let mut stream = TestWatchStream::open(&server);
    assert_eq!(stream.create_watcher(watch_key("a")).await, 0);
    let prefix = WatchCreateRequest { range_end: bytes("b0"), watch_id: 7, ..watch_key("b/") };
    assert_eq!(stream.create_watcher(prefix).await, 7);
    assert_eq!(stream.create_watcher(watch_key("c")).await, 1);
    assert_eq!(server.put("a", "1").await, 3);
    assert_eq!(stream.next_events(0, 1).await, ["3 a=1"]);
    server.put("b/x", "2").await;
    assert_eq!(stream.next_events(7, 1).await, ["4 b/x=2"]);
    delete(&server, "a").await;
    assert_eq!(stream.next_events(0, 1).await, ["5 -a"]);
}

#[tokio::test]
async fn replays_history_before_new_events() {
    let server = EtcdTestServer::new().await;
    let mut expected = Vec::new();
    for n in 0..2500 {
        let revision = server.put(&format!("{}", n % 10), "v").await;
        expected.push(format!("{revision} {}=v", n % 10));
    }
    let mut stream = TestWatchStream::open(&server);
    let id = stream.create_watcher(WatchCreateRequest { start_revision: 2, ..watch_all() }).await;
    expected.push(format!("{} x=new", server.put("x", "new").await));
    assert_eq!(stream.next_events(id, expected.len()).await, expected);
    let id =
        stream.create_watcher(WatchCreateRequest { start_revision: 2, ..watch_key("3") }).await;
    let key_events: Vec<_> =
        expected.iter().filter(|line| line.ends_with(" 3=v")).cloned().collect();
    assert_eq!(stream.next_events(id, key_events.len()).await, key_events);
}

/// E5, etcd #20221: a watcher of a future revision got a progress notification, and then earlier
/// events.
#[tokio::test]
async fn waits_for_future_start_revision() {
    let server = EtcdTestServer::new().await;
    let mut stream = TestWatchStream::open(&server);
    let id = stream.create_watcher(WatchCreateRequest { start_revision: 4, ..watch_all() }).await;
    // A watcher gets no progress notification before its start revision.
    stream.send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
    for n in 2..6 {
        assert_eq!(server.put("key", &n.to_string()).await, n);
    }
    assert_eq!(stream.next_events(id, 2).await, ["4 key=4", "5 key=5"]);
}

/// E7, etcd #17247: a read cache merged transactions' writes out of order, and duplicated events.
/// Here the risk is a watcher that catches up during concurrent writes.
#[tokio::test(flavor = "multi_thread")]
async fn catch_up_during_writes_delivers_each_event_once() {
    let server = EtcdTestServer::new().await;
    let mut kv = server.kv();
    let writer = tokio::spawn(async move {
        let mut written = Vec::new();
        for _ in 0..500 {
            let success = ["b", "a"].map(put_op).to_vec();
            let txn = TxnRequest { success, ..TxnRequest::default() };
            let revision = kv.txn(txn).await.unwrap().into_inner().header.unwrap().revision;
            written.extend([format!("{revision} b="), format!("{revision} a=")]);
        }
        written
    });
    let mut readers = Vec::new();
    while !writer.is_finished() && readers.len() < 40 {
        let mut stream = TestWatchStream::open(&server);
        stream.create_watcher(WatchCreateRequest { start_revision: 2, ..watch_all() }).await;
        readers.push(tokio::spawn(async move { stream.next_events(0, 1001).await }));
    }
    let mut expected = writer.await.unwrap();
    expected.push(format!("{} end=", server.put("end", "").await));
    for reader in readers {
        assert!(reader.await.unwrap() == expected);
    }
}

#[tokio::test]
async fn sends_txn_in_one_response() {
    let server = EtcdTestServer::new().await;
    let mut stream = TestWatchStream::open(&server);
    stream.create_watcher(watch_all()).await;
    let success = (0..50).map(|n| put_op(&n.to_string())).collect();
    let txn = TxnRequest { success, ..TxnRequest::default() };
    server.kv().txn(txn).await.unwrap();
    assert_eq!(events(&stream.next().await).len(), 50);
}

#[tokio::test]
async fn rejects_invalid_watchers() {
    let server = EtcdTestServer::new().await;
    let mut stream = TestWatchStream::open(&server);
    stream.create_watcher(WatchCreateRequest { watch_id: 7, ..watch_key("a") }).await;
    let duplicate = "mvcc: duplicate watch ID provided on the WatchStream";
    for (create, reason) in [
        (
            WatchCreateRequest { start_revision: -1, ..watch_key("a") },
            "etcdserver: mvcc: required revision has been compacted",
        ),
        (WatchCreateRequest { watch_id: 7, ..watch_key("b") }, duplicate),
        (
            WatchCreateRequest { range_end: bytes("a"), ..watch_key("b") },
            "mvcc: watcher range is empty",
        ),
    ] {
        stream.send_create(create);
        let rejected = stream.next().await;
        assert!(rejected.created && rejected.canceled, "{rejected:?}");
        assert_eq!((rejected.watch_id, rejected.cancel_reason.as_str()), (-1, reason));
    }
}

#[tokio::test]
async fn cancel_stops_events_and_frees_id() {
    let server = EtcdTestServer::new().await;
    let mut stream = TestWatchStream::open(&server);
    let id = stream.create_watcher(WatchCreateRequest { watch_id: 7, ..watch_key("a") }).await;
    let cancel = |watch_id| RequestUnion::CancelRequest(WatchCancelRequest { watch_id });
    stream.send(cancel(99));
    stream.send(cancel(id));
    let canceled = stream.next().await;
    assert!(canceled.canceled && !canceled.created && canceled.watch_id == id, "{canceled:?}");
    server.put("a", "1").await;
    assert_eq!(
        stream.create_watcher(WatchCreateRequest { watch_id: 7, ..watch_key("b") }).await,
        7
    );
    server.put("b", "2").await;
    assert_eq!(stream.next_events(7, 1).await, ["3 b=2"]);
}

#[tokio::test]
async fn cancels_watch_of_compacted_revision() {
    let server = EtcdTestServer::new().await;
    for n in 0..5 {
        server.put("key", &n.to_string()).await;
    }
    let compact = CompactionRequest { revision: 5, physical: false };
    server.kv().compact(compact).await.unwrap();
    let mut stream = TestWatchStream::open(&server);
    let compacted_watcher =
        stream.create_watcher(WatchCreateRequest { start_revision: 4, ..watch_key("key") }).await;
    let canceled = stream.next().await;
    assert_eq!(
        (canceled.watch_id, canceled.canceled, canceled.created),
        (compacted_watcher, true, false)
    );
    assert_eq!(canceled.compact_revision, 5);
    // The compaction revision itself is still available.
    let valid_watcher =
        stream.create_watcher(WatchCreateRequest { start_revision: 5, ..watch_key("key") }).await;
    assert_eq!(stream.next_events(valid_watcher, 2).await, ["5 key=3", "6 key=4"]);
}

#[tokio::test]
async fn sends_prev_kv_on_request() {
    let server = EtcdTestServer::new().await;
    let mut stream = TestWatchStream::open(&server);
    let with_prev =
        stream.create_watcher(WatchCreateRequest { prev_kv: true, ..watch_key("key") }).await;
    let without_prev = stream.create_watcher(watch_key("key")).await;
    server.put("key", "1").await;
    server.put("key", "2").await;
    delete(&server, "key").await;
    let mut seen = Vec::new();
    while seen.len() < 6 {
        let response = stream.next().await;
        seen.extend(events(&response).into_iter().map(|event| (response.watch_id, event)));
    }
    let prev = |id: i64| -> Vec<_> {
        let watcher_events = seen.iter().filter(|(watch_id, _)| *watch_id == id);
        watcher_events.map(|(_, event)| event.prev_kv.as_ref().map(|kv| text(&kv.value))).collect()
    };
    assert_eq!(prev(with_prev), [None, Some("1".into()), Some("2".into())]);
    assert_eq!(prev(without_prev), [None, None, None]);
}

#[tokio::test]
async fn filtered_events_are_not_sent() {
    let server = EtcdTestServer::new().await;
    let mut stream = TestWatchStream::open(&server);
    let filters = |filter: FilterType| vec![filter.into()];
    let puts = WatchCreateRequest { filters: filters(FilterType::Nodelete), ..watch_key("a") };
    let deletes = WatchCreateRequest { filters: filters(FilterType::Noput), ..watch_key("b") };
    let (puts, deletes) = (stream.create_watcher(puts).await, stream.create_watcher(deletes).await);
    server.put("b", "1").await;
    server.put("a", "1").await;
    assert_eq!(stream.next_events(puts, 1).await, ["3 a=1"]);
    delete(&server, "a").await;
    delete(&server, "b").await;
    assert_eq!(stream.next_events(deletes, 1).await, ["5 -b"]);
}

#[tokio::test]
async fn fragments_large_responses_on_request() {
    let options = EtcdFrontOptions { request_bytes_max: 10_000, ..EtcdFrontOptions::default() };
    let server = EtcdTestServer::with_options(options).await;
    for n in 0..10 {
        server.put(&n.to_string(), &"v".repeat(3000)).await;
    }
    let mut stream = TestWatchStream::open(&server);
    stream
        .create_watcher(WatchCreateRequest { start_revision: 2, fragment: true, ..watch_all() })
        .await;
    let mut parts = Vec::new();
    while parts.iter().map(|part: &WatchResponse| part.events.len()).sum::<usize>() < 10 {
        parts.push(stream.next().await);
    }
    let (last, others) = parts.split_last().unwrap();
    assert!(!last.fragment && others.len() == 3 && others.iter().all(|part| part.fragment));
    assert!(parts.iter().all(|part| part.encoded_len() <= 10_000));
    stream.create_watcher(WatchCreateRequest { start_revision: 2, ..watch_all() }).await;
    assert_eq!(stream.next().await.events.len(), 10, "responses are not fragmented by default");
}

#[tokio::test]
async fn progress_follows_earlier_events() {
    let server = EtcdTestServer::new().await;
    let mut stream = TestWatchStream::open(&server);
    let id = stream.create_watcher(watch_key("mine")).await;
    server.put("mine", "1").await;
    let newest = server.put("other", "2").await;
    assert_eq!(stream.next_events(id, 1).await, ["2 mine=1"]);
    let response = wait_for_progress(&mut stream, newest).await;
    assert_eq!((response.watch_id, response.header.unwrap().revision), (-1, newest));
}

/// E5, etcd #15220: a progress notification was sent before events that it covered.
#[tokio::test]
async fn progress_is_never_ahead_of_events() {
    let server = EtcdTestServer::new().await;
    let mut stream = TestWatchStream::open(&server);
    stream.create_watcher(watch_all()).await;
    // Overflow the outbox while the client is not reading.
    let value = "v".repeat(1 << 20);
    for _ in 0..20 {
        server.put("key", &value).await;
        stream.send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
    }
    let mut seen = 1;
    while seen < 21 {
        let response = stream.next().await;
        let reported = response.header.as_ref().unwrap().revision;
        for event in events(&response) {
            assert_eq!(event.kv.unwrap().mod_revision, seen + 1);
            seen += 1;
        }
        assert!(
            !response.events.is_empty() || reported <= seen,
            "reported {reported} after {seen}"
        );
    }
    wait_for_progress(&mut stream, 21).await;
}

/// E5, etcd #17507: a watcher without matching events in its history never got a progress
/// notification.
#[tokio::test]
async fn reports_progress_after_empty_catch_up() {
    let server = EtcdTestServer::new().await;
    let newest = server.put("other", "1").await;
    let mut stream = TestWatchStream::open(&server);
    stream.create_watcher(WatchCreateRequest { start_revision: 2, ..watch_key("silent") }).await;
    assert_eq!(wait_for_progress(&mut stream, newest).await.watch_id, -1);
}

#[tokio::test]
async fn notifies_idle_watchers_of_progress() {
    let options = EtcdFrontOptions {
        progress_interval: Duration::from_millis(100),
        ..EtcdFrontOptions::default()
    };
    let server = EtcdTestServer::with_options(options).await;
    let mut stream = TestWatchStream::open(&server);
    stream.create_watcher(watch_key("silent")).await;
    let id = stream
        .create_watcher(WatchCreateRequest { progress_notify: true, ..watch_key("mine") })
        .await;
    let newest = server.put("other", "1").await;
    loop {
        let response = stream.next().await;
        assert_eq!((response.watch_id, response.events.len(), response.created), (id, 0, false));
        if response.header.unwrap().revision == newest {
            break;
        }
    }
}

/// E8, etcd #17529: a busy client's watchers lost events. A stalled client must neither delay other
/// clients nor miss events when it resumes.
#[tokio::test]
async fn slow_client_catches_up_without_blocking_others() {
    let server = EtcdTestServer::new().await;
    let mut slow = TestWatchStream::open(&server);
    let slow_id = slow.create_watcher(watch_all()).await;
    let mut quick = TestWatchStream::open(&server);
    let quick_id = quick.create_watcher(watch_all()).await;
    // Overflow the slow client's outbox.
    let value = "v".repeat(1 << 20);
    for revision in 2..22 {
        assert_eq!(server.put("key", &value).await, revision);
        assert_eq!(quick.next_events(quick_id, 1).await, [format!("{revision} key={value}")]);
    }
    let late = slow.next_events(slow_id, 20).await;
    let revisions: Vec<_> = late.iter().map(|line| line.split(' ').next().unwrap()).collect();
    assert_eq!(revisions, (2..22).map(|n| n.to_string()).collect::<Vec<_>>());
    assert_eq!(server.put("key", "new").await, 22);
    assert_eq!(slow.next_events(slow_id, 1).await, ["22 key=new"]);
}

/// E8, etcd #17612: compaction dropped events that a slow client still needed, and its watch
/// continued after the gap.
#[tokio::test]
async fn compaction_leaves_no_gap_for_slow_client() {
    let server = EtcdTestServer::new().await;
    let mut stream = TestWatchStream::open(&server);
    stream.create_watcher(watch_all()).await;
    let value = "v".repeat(1 << 20);
    for _ in 0..20 {
        server.put("key", &value).await;
    }
    server.kv().compact(CompactionRequest { revision: 21, physical: true }).await.unwrap();
    let mut next = 2;
    while next < 22 {
        let response = stream.next().await;
        if response.canceled {
            assert_eq!((response.compact_revision, response.events.len()), (21, 0));
            break;
        }
        for event in events(&response) {
            assert_eq!(event.kv.unwrap().mod_revision, next);
            next += 1;
        }
    }
}

/// E19, etcd #18784 and #20067: watchers leaked if the client disconnected while they were being
/// created.
#[tokio::test]
async fn disconnects_leak_no_watchers() {
    let server = EtcdTestServer::new().await;
    for n in 0..300 {
        let mut stream = TestWatchStream::open(&server);
        let start_revision = i64::from(n % 3);
        (0..10)
            .for_each(|_| stream.send_create(WatchCreateRequest { start_revision, ..watch_all() }));
        match n % 5 {
            0 => {}
            1 => drop(stream.next().await),
            2 => {
                let watch_id = stream.next().await.watch_id;
                stream.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }));
            }
            3 => drop(server.put("key", "value").await),
            _ => tokio::task::yield_now().await,
        }
    }
    server.wait_for_watchers(0).await;
}

#[tokio::test]
async fn watch_ends_on_disconnect_or_store_shutdown() {
    let server = EtcdTestServer::new().await;
    let mut stream = TestWatchStream::open(&server);
    stream.create_watcher(watch_all()).await;
    // Drop the sender, which ends the request stream. Events must still arrive.
    stream.requests = mpsc::unbounded_channel().0;
    server.put("key", "value").await;
    assert_eq!(stream.next_events(0, 1).await, ["2 key=value"]);
    drop(stream);
    server.wait_for_watchers(0).await;

    let mut stream = TestWatchStream::open(&server);
    stream.create_watcher(watch_all()).await;
    server.stop_member().await;
    assert_eq!(stream.message().await.unwrap_err().message(), "etcdserver: server stopped");
}

#[tokio::test]
async fn streams_end_on_shutdown() {
    let server = EtcdTestServer::new().await;
    let mut stream = TestWatchStream::open(&server);
    stream.create_watcher(watch_all()).await;
    let mut health = HealthClient::with_origin(server.connect().await, origin());
    let mut health = health.watch(HealthCheckRequest::default()).await.unwrap().into_inner();
    assert_eq!(health.message().await.unwrap().unwrap().status, 1);
    let lease = LeaseGrantRequest { ttl: 100, id: 7 };
    server.lease().lease_grant(lease).await.unwrap();
    let renewals = iter([LeaseKeepAliveRequest { id: 7 }]).chain(pending());
    let mut renewals = server.lease().lease_keep_alive(renewals).await.unwrap().into_inner();
    assert_eq!(renewals.message().await.unwrap().unwrap().id, 7);
    server.cancel();
    let stopped = "etcdserver: server stopped";
    assert_rejected(stream.message().await, Code::Unavailable, stopped);
    let renewal = tokio::time::timeout(TIMEOUT, renewals.message()).await.expect("the stream ends");
    assert_rejected(renewal, Code::Unavailable, stopped);
    let health = tokio::time::timeout(TIMEOUT, health.message()).await.expect("the stream ends");
    assert_rejected(health, Code::Unavailable, stopped);
}

#[tokio::test]
async fn counts_stream_as_handled_when_it_ends() {
    let server = EtcdTestServer::new().await;
    let mut stream = TestWatchStream::open(&server);
    stream.create_watcher(watch_all()).await;
    let labels = r#"grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream""#;
    let page = fetch(&server, "GET", "/metrics").await;
    assert!(page.contains(&format!("grpc_server_started_total{{{labels}}} 1\n")), "{page}");
    let ok = format!("grpc_server_handled_total{{grpc_code=\"OK\",{labels}}}");
    assert!(page.contains(&format!("{ok} 0\n")), "{page}");
    drop(stream);
    let canceled = format!("grpc_server_handled_total{{grpc_code=\"Canceled\",{labels}}} 1\n");
    let ended = async { while !fetch(&server, "GET", "/metrics").await.contains(&canceled) {} };
    tokio::time::timeout(TIMEOUT, ended).await.expect("the stream ends with its client");
}
