//! The client of `cargo xtask bench-config`: `config READERS ROUNDS [ETCD_ADDRESS]`.
//!
//! Each round writes a new document of 1 KiB, and ends when the last reader has received it. The
//! time starts before the request is sent, or before the command's process starts.

mod etcd;
mod synod;

use std::time::{Duration, Instant};

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Lets the long polls return to the server between rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(60);

/// Reports when a reader received a message. A reader's first message shows that it is connected.
type ArrivalSender = mpsc::Sender<(Instant, String)>;

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let args: Vec<_> = std::env::args().skip(1).collect();
    let [count, rounds] = [0, 1].map(|index| args[index].parse().expect("a number"));
    println!("from the change to the last of {count} readers, {rounds} changes each");

    let mut readers = ReaderGroup::start(count, synod::long_poll).await;
    readers.measure("long poll, `synod config set`", rounds, synod::set_by_command).await;
    readers.measure("long poll, API request", rounds, synod::set_by_request).await;
    readers.tasks.shutdown().await;

    let mut readers = ReaderGroup::start(count, synod::stream).await;
    readers.measure("event stream, `synod config set`", rounds, synod::set_by_command).await;
    readers.measure("event stream, API request", rounds, synod::set_by_request).await;
    readers.tasks.shutdown().await;

    if let Some(address) = args.get(2) {
        let writer = etcd::connect(address).await;
        let mut readers =
            ReaderGroup::start(count, |arrivals| etcd::watch(address.clone(), arrivals)).await;
        readers
            .measure("etcd watch, API request", rounds, async |text| etcd::put(&writer, text).await)
            .await;
    }
}

struct ReaderGroup {
    tasks: JoinSet<()>,
    arrivals: mpsc::Receiver<(Instant, String)>,
}

impl ReaderGroup {
    async fn start<F: Future<Output = ()> + Send + 'static>(
        count: usize,
        reader: impl Fn(ArrivalSender) -> F,
    ) -> Self {
        let (sender, arrivals) = mpsc::channel(count);
        let mut group = Self { tasks: JoinSet::new(), arrivals };
        for _ in 0..count {
            group.tasks.spawn(reader(sender.clone()));
            group.next_arrival().await;
        }
        group
    }

    async fn measure(&mut self, label: &str, rounds: usize, write: impl AsyncFn(&str)) {
        let padding: String = (0..50).map(|key| format!("setting{key:02}: {key:08}\n")).collect();
        let mut times = Vec::new();
        for round in 0..rounds {
            let marker = format!("round: {round} of {label}");
            sleep(ROUND_INTERVAL).await;
            let start = Instant::now();
            write(&format!("{marker}\n{padding}")).await;
            let mut last = start;
            for _ in 0..self.tasks.len() {
                let (arrived, message) = self.next_arrival().await;
                assert!(message.contains(&marker), "expected {marker}, received {message}");
                last = last.max(arrived);
            }
            times.push(last - start);
        }
        times.sort();
        let [p50, p99, max] =
            [50, 99, 100].map(|percent| times[(rounds * percent).div_ceil(100) - 1]);
        println!("{label:34} p50 {p50:>7.1?}  p99 {p99:>7.1?}  max {max:>7.1?}");
    }

    async fn next_arrival(&mut self) -> (Instant, String) {
        let arrival = timeout(ARRIVAL_TIMEOUT, self.arrivals.recv()).await;
        arrival.ok().flatten().expect("every reader receives the change")
    }
}
