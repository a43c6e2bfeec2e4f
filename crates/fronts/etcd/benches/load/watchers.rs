//! The watch workload: many watchers and a few writers of one key.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use prost::Message;
use synod_etcd_proto::etcdserverpb::watch_request::RequestUnion;
use synod_etcd_proto::etcdserverpb::{PutRequest, WatchCreateRequest, WatchRequest, WatchResponse};
use synod_etcd_proto::mvccpb::Event;
use tonic::Streaming;

use crate::connection::BenchConnection;
use crate::{IN_FLIGHT_PER_CONNECTION, cpu, report};

const KEY: &[u8] = b"watched";
const WRITERS: usize = 4;

/// Runs [`IN_FLIGHT_PER_CONNECTION`] watch streams on each connection. Latency is measured from
/// sending a put to receiving its event.
pub(crate) async fn load(connections: &[BenchConnection], events: usize, pids: &[u32]) {
    let mut streams = Vec::new();
    for connection in connections {
        for _ in 0..IN_FLIGHT_PER_CONNECTION {
            streams.push(watch(connection).await);
        }
    }
    let started = Instant::now();
    let per_writer = events.div_ceil(streams.len() * WRITERS);
    let cpu_before = cpu::seconds(pids);
    let watchers: Vec<_> = streams
        .into_iter()
        .map(|stream| tokio::spawn(run_watcher(stream, per_writer * WRITERS, started)))
        .collect();
    let writers: Vec<_> = (0..WRITERS)
        .map(|number| {
            tokio::spawn(run_writer(
                connections[number % connections.len()].clone(),
                per_writer,
                started,
            ))
        })
        .collect();
    for writer in writers {
        writer.await.unwrap();
    }
    let mut latencies = Vec::new();
    for watcher in watchers {
        latencies.extend(watcher.await.unwrap());
    }
    report(latencies, started.elapsed(), cpu::seconds(pids) - cpu_before);
}

/// Opens a stream, and waits until its watcher is created.
async fn watch(connection: &BenchConnection) -> Streaming<WatchResponse> {
    let create = WatchCreateRequest { key: KEY.into(), ..WatchCreateRequest::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    // The stream must stay open on this side, too.
    let requests = stream::iter([create]).chain(stream::pending());
    let mut stream = connection.watch().watch(requests).await.unwrap().into_inner();
    assert!(stream.message().await.unwrap().unwrap().created);
    stream
}

/// Reads `count` events, and returns their latencies.
async fn run_watcher(
    mut stream: Streaming<WatchResponse>,
    count: usize,
    started: Instant,
) -> Vec<Duration> {
    let mut latencies = Vec::with_capacity(count);
    while latencies.len() < count {
        let response = stream.message().await.unwrap().expect("the stream is open");
        for event in response.events {
            let event = Event::decode(event).unwrap();
            let sent_at: [u8; 8] = event.kv.unwrap().value[..8].try_into().unwrap();
            let sent_at = Duration::from_nanos(u64::from_le_bytes(sent_at));
            latencies.push(started.elapsed().saturating_sub(sent_at));
        }
    }
    latencies
}

/// Writes `count` values, each of which starts with its send time since `started`.
async fn run_writer(connection: BenchConnection, count: usize, started: Instant) {
    for _ in 0..count {
        let mut value = vec![b'x'; 256];
        value[..8].copy_from_slice(&(started.elapsed().as_nanos() as u64).to_le_bytes());
        let key = Bytes::from_static(KEY);
        let put = PutRequest { key, value: value.into(), ..PutRequest::default() };
        connection.kv().put(put).await.unwrap();
    }
}
