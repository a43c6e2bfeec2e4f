//! Tests that acknowledged writes survive when a real process is killed or runs out of disk space.
//!
//! The test re-executes itself as the child. The child prints a line after each acknowledged write,
//! so every complete line that the parent reads is an acknowledgement.
//!
//! `SYNOD_KILL_ROUNDS` sets the number of kills, for longer runs.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use synod_member::{Member, MemberOptions, MemberStore};
use synod_store::{Consistency, Error, KeyRange, Op, Put, RangeRequest, SYNOD, Store, Txn};

const ROUNDS: u64 = 24;
/// Concurrent writers of a child: enough that batches hold several writes.
const WRITERS: u64 = 8;
/// Enough writes for several snapshot attempts under the file size limit.
const SIZE_LIMITED_WRITES: u64 = 3000;

fn main() {
    let args: Vec<String> = std::env::args().collect();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [_, "child-writer", directory, round] => write_until_killed(directory, round),
        [_, "child-starved", directory, limit] => {
            write_until_full(directory, limit.parse().expect("a number of bytes"));
        }
        // Ignore the test harness's arguments: there is nothing to list or filter.
        _ => {
            every_acknowledged_write_survives_sigkill();
            println!("test every_acknowledged_write_survives_sigkill ... ok");
            full_disk_stops_member_without_data_loss();
            println!("test full_disk_stops_member_without_data_loss ... ok");
            member_survives_failed_snapshot();
            println!("test member_survives_failed_snapshot ... ok");
        }
    }
}

fn every_acknowledged_write_survives_sigkill() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut random = u64::from_le_bytes(synod_sys::random::bytes().expect("randomness"));
    println!("seed {random}");
    let mut acknowledged = BTreeMap::new();
    let mut snapshots = 0;
    let rounds = std::env::var("SYNOD_KILL_ROUNDS")
        .map_or(ROUNDS, |rounds| rounds.parse().expect("SYNOD_KILL_ROUNDS is a number"));
    for round in 0..rounds {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        // Every fourth child is killed during startup.
        let acks_before_kill = if round % 4 == 0 { 0 } else { (random >> 33) % 1500 };
        let mut child = spawn_child("child-writer", directory.path(), &round.to_string());
        let mut output = BufReader::new(child.stdout.take().expect("stdout is piped")).lines();
        for _ in 0..acks_before_kill {
            record_ack(
                &mut acknowledged,
                &output.next().expect("child keeps writing").expect("text"),
            );
        }
        child.kill().expect("kill child");
        child.wait().expect("wait for child");
        // Drain the pipe. A line truncated by the kill was also acknowledged, but cannot be parsed.
        for line in output {
            record_ack(&mut acknowledged, &line.expect("text"));
        }
        snapshots += u64::from(assert_recovers(directory.path(), &acknowledged).get() > 0);
    }
    let writes = acknowledged.len() as u64;
    assert!(writes > 100 * rounds, "{writes} writes in {rounds} rounds");
    assert!(snapshots > rounds / 8, "{snapshots} rounds started from a snapshot");
    println!("{writes} writes were acknowledged, {rounds} processes killed");
}

fn full_disk_stops_member_without_data_loss() {
    // The limit is too small for the second segment.
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (acknowledged, stop_reason) = run_with_size_limit(directory.path(), 40 << 10);
    let reason = stop_reason.expect("child printed its stop reason");
    assert!(reason.contains("wal-") && reason.contains("File too large"), "{reason}");
    assert!(acknowledged.len() > 20, "{} writes before: {reason}", acknowledged.len());
    assert_recovers(directory.path(), &acknowledged);
}

fn member_survives_failed_snapshot() {
    // The limit fits a segment, but not a snapshot of all data.
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (acknowledged, stop_reason) = run_with_size_limit(directory.path(), 65 << 10);
    assert_eq!((acknowledged.len() as u64, stop_reason), (1 + SIZE_LIMITED_WRITES, None));
    assert_recovers(directory.path(), &acknowledged);
}

/// Runs a child under a file size limit. Returns its acknowledged writes, and its stop reason if
/// any.
fn run_with_size_limit(directory: &Path, limit: u64) -> (BTreeMap<String, u64>, Option<String>) {
    let mut child = spawn_child("child-starved", directory, &limit.to_string());
    let mut acknowledged = BTreeMap::new();
    let mut stop_reason = None;
    for line in BufReader::new(child.stdout.take().expect("stdout is piped")).lines() {
        let line = line.expect("text");
        match line.strip_prefix("stopped ") {
            Some(text) => stop_reason = Some(text.to_owned()),
            None => record_ack(&mut acknowledged, &line),
        }
    }
    assert!(child.wait().expect("wait for child").success());
    (acknowledged, stop_reason)
}

fn spawn_child(role: &str, directory: &Path, argument: &str) -> Child {
    let program = std::env::current_exe().expect("get current executable");
    Command::new(program)
        .args([role, directory.to_str().expect("UTF-8 path"), argument])
        .stdout(Stdio::piped())
        .spawn()
        .expect("spawn child process")
}

/// Records the key and revision in `line`, unless the kill truncated it.
fn record_ack(acknowledged: &mut BTreeMap<String, u64>, line: &str) {
    if let Some((key, revision)) = line.strip_suffix('.').and_then(|line| line.split_once(' ')) {
        acknowledged.insert(key.to_owned(), revision.parse().expect("a revision"));
    }
}

/// Reopens the member and asserts that it has every acknowledged write. Returns the index of the
/// snapshot that it loaded.
fn assert_recovers(
    directory: &Path,
    acknowledged: &BTreeMap<String, u64>,
) -> synod_store::LogIndex {
    let member = Member::open(options(directory)).expect("reopen member after kill");
    runtime().block_on(async {
        let all = RangeRequest::new(SYNOD, KeyRange::all());
        let found = member.store().range(all, Consistency::Linearizable).await.expect("readable");
        let found: BTreeMap<String, u64> =
            found.kvs.iter().map(|kv| (kv.key.to_text_lossy(), kv.mod_revision.get())).collect();
        for (key, revision) in acknowledged {
            assert_eq!(found.get(key), Some(revision), "{key} was acknowledged at {revision}");
        }
    });
    member.recovery_report().snapshot
}

fn options(directory: &Path) -> MemberOptions {
    let mut options = MemberOptions::new(directory.join("data"));
    options.replica.segment_bytes = 64 << 10;
    options.replica.snapshot_after_bytes = 100 << 10;
    options.replica.snapshot_chunk_bytes = 8 << 10;
    options
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime")
}

fn write_until_killed(directory: &str, round: &str) {
    let member = Member::open(options(Path::new(directory))).expect("open member");
    runtime().block_on(async {
        let writers = (0..WRITERS).map(|writer| {
            let (store, round) = (member.store(), round.to_owned());
            tokio::spawn(async move {
                for n in 0_u64.. {
                    put_and_print_ack(&store, &format!("{round}-{writer}-{n}"))
                        .await
                        .expect("written");
                }
            })
        });
        for writer in writers.collect::<Vec<_>>() {
            writer.await.expect("writer task panicked");
        }
    });
}

fn write_until_full(directory: &str, limit: u64) {
    synod_sys::signal::ignore_write_signals();
    let member = Member::open(options(Path::new(directory))).expect("there is space at first");
    runtime().block_on(async {
        let store = member.store();
        // The first write ensures that the first segment exists.
        put_and_print_ack(&store, "first").await.expect("there is space at first");
        synod_sys::limit::limit_file_size(Some(limit)).expect("lowering is allowed");
        let mut first_error = None;
        for n in 0..SIZE_LIMITED_WRITES {
            if let Err(error) = put_and_print_ack(&store, &format!("key-{n}")).await {
                first_error = Some(error);
                break;
            }
        }
        let Some(first_error) = first_error else { return };
        let is_disk_error = matches!(first_error, Error::Unknown { .. } | Error::Stopped { .. });
        assert!(is_disk_error, "the disk was full: {first_error}");
        let Err(Error::Stopped { reason }) = put_and_print_ack(&store, "later").await else {
            panic!("a stopped member must reject writes")
        };
        assert_eq!(member.stopped().await, reason);
        println!("stopped {reason}");
    });
}

async fn put_and_print_ack(store: &MemberStore, key: &str) -> Result<(), Error> {
    let put = Put::new(SYNOD, key, "x".repeat(150));
    let response = store.txn(Txn::new(vec![Op::Put(put)])).await?;
    let mut out = std::io::stdout().lock();
    let line = format!("{key} {}.\n", response.changed[0].1);
    // A write error means that the parent has stopped reading and the kill is imminent.
    let _ = out.write_all(line.as_bytes()).and_then(|()| out.flush());
    Ok(())
}
