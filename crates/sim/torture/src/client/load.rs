//! Starts and stops a round's clients, and collects their history.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, bail};
use synod_base::Xoshiro256;
use tokio::task::JoinSet;

use crate::client::native::PbftClients;
use crate::client::watcher::{self, WatcherBehavior};
use crate::client::{LoadClient, etcd, leases, locks, native, worker};
use crate::history::{
    ClientHistory, KvCall, KvOutcome, LeaseRecord, LockRecord, OpRecord, RunClock, Serial,
    WatchRecord,
};

/// Workers per protocol. Keeps the total client load below half a core.
const WORKERS: usize = 5;
/// Time for the watchers to catch up after the other clients stop.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// State shared by a round's clients. Clones refer to the same round.
#[derive(Clone, Debug)]
pub(crate) struct RoundContext {
    pub(crate) clock: RunClock,
    /// The round's number. It is part of every key, so that late calls from the previous round
    /// cannot interfere.
    pub(crate) number: usize,
    next_serial: Arc<AtomicU64>,
    is_over: Arc<AtomicBool>,
    /// The last revision that watchers must see; zero until it is known.
    last_revision: Arc<AtomicU64>,
    /// Set to stop watchers that have not caught up in time.
    is_timed_out: Arc<AtomicBool>,
}

impl RoundContext {
    pub(crate) fn new(clock: RunClock, number: usize, next_serial: &Arc<AtomicU64>) -> Self {
        let next_serial = Arc::clone(next_serial);
        let (is_over, last_revision, is_timed_out) = Default::default();
        Self { clock, number, next_serial, is_over, last_revision, is_timed_out }
    }

    /// Returns the prefix of the workers' keys.
    pub(crate) fn key_prefix(&self) -> String {
        format!("r{}/k/", self.number)
    }

    pub(crate) fn lease_prefix(&self) -> String {
        format!("r{}/lease/", self.number)
    }

    pub(crate) fn lock_prefix(&self) -> String {
        format!("r{}/lock/", self.number)
    }

    /// Returns a unique serial for a write.
    pub(crate) fn allocate_serial(&self) -> Serial {
        self.next_serial.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    /// Returns whether a watcher has reached the round's last revision or timed out.
    pub(crate) fn is_watch_done(&self, record: &WatchRecord) -> bool {
        let last = self.last_revision.load(Ordering::Relaxed);
        let has_caught_up =
            last > 0 && record.arrivals.last().is_some_and(|(_, revision)| *revision >= last);
        has_caught_up || self.is_timed_out.load(Ordering::Relaxed)
    }
}

/// The history that one client task returns.
enum ClientOutput {
    Locks(Vec<LockRecord>, Vec<OpRecord>),
    Leases(Vec<LeaseRecord>),
    Ops(Vec<OpRecord>),
    Watch(WatchRecord),
}

/// The running clients of a round.
pub(crate) struct LoadGenerator {
    round: RoundContext,
    members: Vec<(String, String)>,
    /// `None` under Raft.
    pbft: Option<PbftClients>,
    workers: JoinSet<ClientOutput>,
    watchers: JoinSet<ClientOutput>,
}

impl LoadGenerator {
    /// Starts the clients. `members` holds each member's etcd and native address. Watchers start at
    /// `first_revision`.
    pub(crate) fn start(
        members: &[(String, String)],
        pbft: Option<PbftClients>,
        first_revision: u64,
        rng: &mut Xoshiro256,
        round: RoundContext,
    ) -> Self {
        let mut load = Self {
            round,
            members: members.to_vec(),
            pbft,
            workers: JoinSet::new(),
            watchers: JoinSet::new(),
        };
        for number in 0..WORKERS {
            load.start_worker(format!("etcd-{number}"), Some(number), rng);
            load.start_worker(format!("native-{number}"), None, rng);
        }
        load.start_lease_and_lock_clients(rng);
        load.start_watchers(first_revision, rng);
        load
    }

    /// Returns the addresses for one protocol, rotated to start at `member`.
    fn addresses(&self, is_etcd: bool, member: usize) -> Vec<String> {
        let select_address =
            |(etcd, native): &(String, String)| if is_etcd { etcd } else { native }.clone();
        let (head, tail) = self.members.split_at(member % self.members.len());
        tail.iter().chain(head).map(select_address).collect()
    }

    /// Connects an etcd client to `member`, or a native client if it is `None`.
    fn client(&self, member: Option<usize>) -> impl Future<Output = LoadClient> + use<> {
        let addresses = self.addresses(member.is_some(), member.unwrap_or(self.workers.len()));
        let pbft = self.pbft.clone();
        async move {
            match member {
                Some(_) => LoadClient::Etcd(etcd::EtcdLoadClient::new(&addresses, 0)),
                None => LoadClient::Native(
                    native::NativeLoadClient::connect(&addresses, pbft.as_ref()).await,
                ),
            }
        }
    }

    fn start_worker(&mut self, name: String, member: Option<usize>, rng: &mut Xoshiro256) {
        let (client, rng, round) = (self.client(member), rng.fork(1), self.round.clone());
        let run =
            async move { ClientOutput::Ops(worker::run(name, client.await, rng, round).await) };
        self.workers.spawn_local(run);
    }

    fn start_lease_and_lock_clients(&mut self, rng: &mut Xoshiro256) {
        for number in 0..3 {
            let member = (number > 0).then_some(number);
            let (client, client_rng, round) =
                (self.client(member), rng.fork(2), self.round.clone());
            let name = format!("lease-{number}");
            self.workers.spawn_local(async move {
                ClientOutput::Leases(leases::run(name, client.await, client_rng, round).await)
            });
        }
        for number in 0..5 {
            let (lock, member) = if number < 3 { ("etcd", Some(number)) } else { ("native", None) };
            let (client, client_rng, round) =
                (self.client(member), rng.fork(3), self.round.clone());
            let name = format!("lock-{number}");
            self.workers.spawn_local(async move {
                let (lock_records, ops) =
                    locks::run(name, lock, client.await, client_rng, round).await;
                ClientOutput::Locks(lock_records, ops)
            });
        }
    }

    fn start_watchers(&mut self, first_revision: u64, rng: &mut Xoshiro256) {
        let all_keys = ("\0".to_owned(), "~".to_owned());
        let some_keys = (self.round.key_prefix(), format!("{}020", self.round.key_prefix()));
        let record = |client: String, range: &(String, String), from| WatchRecord {
            client,
            range: range.clone(),
            from,
            ..WatchRecord::default()
        };
        for number in 0..6 {
            let behavior = WatcherBehavior {
                batch_delay: Duration::from_millis(if number == 3 { 150 } else { 0 }),
                switches_members: number >= 4,
            };
            let (range, from) = match number {
                1 => (&some_keys, first_revision),
                2 => (&all_keys, 0),
                _ => (&all_keys, first_revision),
            };
            let record = record(format!("watcher-{number}"), range, from);
            let (members, client_rng, round) =
                (self.addresses(true, number), rng.fork(4), self.round.clone());
            let run = watcher::run_etcd(record, members, 0, behavior, client_rng, round);
            self.watchers.spawn_local(async move { ClientOutput::Watch(run.await) });
        }
        for (number, range) in [&all_keys, &some_keys].into_iter().enumerate() {
            let record = record(format!("native-watcher-{number}"), range, first_revision);
            let (members, round) = (self.addresses(false, number), self.round.clone());
            let run = watcher::run_native(record, members, self.pbft.clone(), round);
            self.watchers.spawn_local(async move { ClientOutput::Watch(run.await) });
        }
    }

    /// Stops the clients, makes a final write, and waits for the watchers to see it. Returns the
    /// history and the last revision.
    ///
    /// # Errors
    /// Fails if the final write fails or a client panicked.
    pub(crate) async fn finish(mut self) -> anyhow::Result<(ClientHistory, u64)> {
        let mut history = ClientHistory::default();
        self.round.is_over.store(true, Ordering::Relaxed);
        while let Some(output) = self.workers.join_next().await {
            history.merge(output.context("a client task panicked")?);
        }
        let last_revision = self.write_end_marker(&mut history).await?;
        self.round.last_revision.store(last_revision, Ordering::Relaxed);
        let watchers = async {
            while let Some(output) = self.watchers.join_next().await {
                history.merge(output.context("a watcher task panicked")?);
            }
            Ok::<_, anyhow::Error>(())
        };
        let (timeout, round) = (tokio::time::sleep(CATCH_UP_TIMEOUT), self.round.clone());
        let stop_watchers = async {
            timeout.await;
            // The watch check reports any events that the watchers missed.
            round.is_timed_out.store(true, Ordering::Relaxed);
            std::future::pending::<()>().await;
        };
        tokio::select! {
            result = watchers => result?,
            () = stop_watchers => (),
        }
        Ok((history, last_revision))
    }

    /// Writes a key that is in every watcher's range, and returns its revision, which marks the end
    /// of the round.
    async fn write_end_marker(&self, history: &mut ClientHistory) -> anyhow::Result<u64> {
        let mut client = self.client(Some(0)).await;
        for _ in 0..20 {
            let keys = vec![format!("{}000", self.round.key_prefix())];
            let call = KvCall::Put { keys, serial: self.round.allocate_serial(), len: 0 };
            let sent = self.round.clock.now();
            let outcome = client.call(&call).await;
            let completed = self.round.clock.now();
            let written_revision = match &outcome {
                KvOutcome::Written { revision, .. } => *revision,
                _ => None,
            };
            history.ops.push(OpRecord { client: "last".into(), sent, completed, call, outcome });
            if let Some(revision) = written_revision {
                return Ok(revision);
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        bail!("the final write failed although all members are up")
    }
}

impl ClientHistory {
    fn merge(&mut self, output: ClientOutput) {
        match output {
            ClientOutput::Locks(lock_records, ops) => {
                self.locks.extend(lock_records);
                self.ops.extend(ops);
            }
            ClientOutput::Leases(record) => self.leases.extend(record),
            ClientOutput::Ops(ops) => self.ops.extend(ops),
            ClientOutput::Watch(record) => self.watches.push(record),
        }
    }
}
