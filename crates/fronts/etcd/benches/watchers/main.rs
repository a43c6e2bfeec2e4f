//! Benchmarks 10,000 watchers on one member, with and without stalled clients.
//!
//! Run with `cargo bench -p synod-etcd --bench watchers`. The member is a separate process, so that
//! its memory can be measured. Each watcher has its own key, which is written once per round, and
//! must receive that event. The second round adds clients that watch all keys but do not read. They
//! must not slow the other clients, and must get all events in order once they read.

#[path = "../load/connection.rs"]
#[allow(dead_code, reason = "shared with the load benchmark")]
mod connection;
mod member;

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use prost::Message;
use synod_etcd_proto::etcdserverpb::watch_request::RequestUnion;
use synod_etcd_proto::etcdserverpb::{PutRequest, WatchCreateRequest, WatchRequest, WatchResponse};
use synod_etcd_proto::mvccpb::Event;
use tonic::Streaming;

use connection::BenchConnection;
use member::BenchServer;

const CONNECTIONS: usize = 50;
const STREAMS_PER_CONNECTION: usize = 4;
const WATCHERS_PER_STREAM: usize = 50;
const STREAMS: usize = CONNECTIONS * STREAMS_PER_CONNECTION;
const WATCHERS: usize = STREAMS * WATCHERS_PER_STREAM;

/// Clients that do not read during the second round.
const SLOW_CLIENTS: usize = 20;

const WRITERS: usize = 64;

/// Large enough for one round to overflow a client's outbox.
const VALUE_LEN: usize = 1024;

#[tokio::main]
async fn main() {
    if std::env::args().any(|arg| arg == "serve") {
        return member::serve().await;
    }
    let server = BenchServer::start();
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        connections.push(BenchConnection::open(&server.address).await);
    }
    // Write first, so that the keys' memory is not attributed to the watchers.
    write_all(&connections, Instant::now()).await;
    let before = server.memory();
    let mut streams = Vec::new();
    for number in 0..STREAMS {
        let first = number * WATCHERS_PER_STREAM;
        let keys = (first..first + WATCHERS_PER_STREAM).map(key);
        let creates = keys.map(|key| WatchCreateRequest { key, ..WatchCreateRequest::default() });
        streams.push(watch(&connections[number % CONNECTIONS], creates.collect()).await);
    }
    let bytes_per_watcher = server.memory().saturating_sub(before) / WATCHERS;
    println!("{WATCHERS} watchers on {STREAMS} streams: {bytes_per_watcher} bytes of memory each");
    streams = run_round("alone", &connections, streams).await;

    let mut slow = Vec::new();
    for _ in 0..SLOW_CLIENTS {
        let (key, range_end) = (Bytes::from_static(b"key-"), Bytes::from_static(b"key."));
        let create = WatchCreateRequest { key, range_end, ..WatchCreateRequest::default() };
        slow.push(watch(&BenchConnection::open(&server.address).await, vec![create]).await);
    }
    let before = server.memory();
    run_round(&format!("beside {SLOW_CLIENTS} clients that read nothing"), &connections, streams)
        .await;
    let buffered_mib = server.memory().saturating_sub(before) >> 20;
    let started = Instant::now();
    for stream in &mut slow {
        let revisions = read_events(stream, WATCHERS, |event| event.kv.unwrap().mod_revision).await;
        assert!(revisions.windows(2).all(|pair| pair[0] + 1 == pair[1]), "complete and in order");
    }
    let seconds = started.elapsed().as_secs_f64();
    println!(
        "the {SLOW_CLIENTS} held {buffered_mib} MiB, and had all {WATCHERS} events each \
         {seconds:.1} s later"
    );
}

/// Writes every key once, and waits until every watcher has its event.
async fn run_round(
    label: &str,
    connections: &[BenchConnection],
    streams: Vec<Streaming<WatchResponse>>,
) -> Vec<Streaming<WatchResponse>> {
    let started = Instant::now();
    let readers = streams.into_iter().enumerate().map(|(number, mut stream)| {
        tokio::spawn(async move {
            let seen = read_events(&mut stream, WATCHERS_PER_STREAM, |event| {
                let kv = event.kv.unwrap();
                let sent_at_nanos = u64::from_le_bytes(kv.value[..8].try_into().unwrap());
                (kv.key, started.elapsed().saturating_sub(Duration::from_nanos(sent_at_nanos)))
            });
            let (mut keys, latencies): (Vec<_>, Vec<_>) = seen.await.into_iter().unzip();
            keys.sort_unstable();
            let first = number * WATCHERS_PER_STREAM;
            assert!(keys.into_iter().eq((first..first + WATCHERS_PER_STREAM).map(key)));
            (stream, latencies)
        })
    });
    let readers: Vec<_> = readers.collect();
    write_all(connections, started).await;
    let rate = WATCHERS as f64 / started.elapsed().as_secs_f64();
    let (mut streams, mut latencies) = (Vec::new(), Vec::new());
    for reader in readers {
        let (stream, stream_latencies) = reader.await.unwrap();
        streams.push(stream);
        latencies.extend(stream_latencies);
    }
    latencies.sort_unstable();
    let percentile_ms =
        |percent: usize| latencies[(latencies.len() - 1) * percent / 100].as_secs_f64() * 1e3;
    println!(
        "{label}: {rate:.0} puts/s, events after {:.1} ms, p99 {:.1} ms",
        percentile_ms(50),
        percentile_ms(99)
    );
    streams
}

/// Reads `count` events, and applies `map` to each.
async fn read_events<T>(
    stream: &mut Streaming<WatchResponse>,
    count: usize,
    mut map: impl FnMut(Event) -> T,
) -> Vec<T> {
    let mut events = Vec::with_capacity(count);
    while events.len() < count {
        let response = stream.message().await.unwrap().expect("the stream is open");
        assert!(!response.canceled, "{response:?}");
        events.extend(response.events.iter().map(|event| map(Event::decode(&**event).unwrap())));
    }
    assert_eq!(events.len(), count);
    events
}

/// Opens a stream, and waits until its watchers are created.
async fn watch(
    connection: &BenchConnection,
    creates: Vec<WatchCreateRequest>,
) -> Streaming<WatchResponse> {
    let count = creates.len();
    let creates = creates.into_iter().map(RequestUnion::CreateRequest);
    let requests = creates.map(|create| WatchRequest { request_union: Some(create) });
    // The stream must stay open on this side, too.
    let requests = stream::iter(requests.collect::<Vec<_>>()).chain(stream::pending());
    let mut stream = connection.watch().watch(requests).await.unwrap().into_inner();
    for _ in 0..count {
        assert!(stream.message().await.unwrap().unwrap().created);
    }
    stream
}

/// Writes every key once. Each value starts with its send time since `started`, from which the
/// readers compute the latency.
async fn write_all(connections: &[BenchConnection], started: Instant) {
    let writers = (0..WRITERS).map(|number| {
        let mut kv = connections[number % connections.len()].kv();
        tokio::spawn(async move {
            for key in (number..WATCHERS).step_by(WRITERS).map(key) {
                let mut value = vec![b'x'; VALUE_LEN];
                let now = u64::try_from(started.elapsed().as_nanos()).unwrap();
                value[..8].copy_from_slice(&now.to_le_bytes());
                let put = PutRequest { key, value: value.into(), ..PutRequest::default() };
                kv.put(put).await.unwrap();
            }
        })
    });
    for writer in writers.collect::<Vec<_>>() {
        writer.await.unwrap();
    }
}

fn key(number: usize) -> Bytes {
    format!("key-{number:05}").into()
}
