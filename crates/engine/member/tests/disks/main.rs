//! Tests members on failing disks, using ext4 and XFS images on loop devices.
//!
//! `cargo xtask disks` runs this as root. All mounts are in a private namespace, and loop devices
//! are freed with their mounts, so nothing leaks however the test exits. If it skips a test, it
//! prints the reason and exits with 77.

mod cluster;
mod disk;
mod disk_full;
mod power;
mod read_errors;
mod sync_errors;

use std::collections::BTreeMap;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};

use synod_member::{Member, MemberOptions, MemberStore};
use synod_store::{Consistency, Error, KeyRange, Op, Put, RangeRequest, SYNOD, Store, Txn};

use crate::disk::FileSystem;

/// Set once the program has re-executed itself in a private namespace.
const IN_NAMESPACE_ENV: &str = "SYNOD_DISKS";
const SKIPPED_EXIT_CODE: u8 = 77;

const TESTS: [(&str, fn(FileSystem)); 7] = [
    (
        "writes acknowledged after a failed sync survive a reboot",
        sync_errors::restart_distrusts_page_cache,
    ),
    ("power fails in the middle of the very first start", power::cut_during_first_start),
    ("power fails under load", power::cut_under_load),
    ("a sole voter names the sector that it can't read", read_errors::sole_voter_fails_to_open),
    (
        "on a full disk the log continues in the space that a snapshot frees",
        disk_full::snapshot_frees_space_for_log,
    ),
    (
        "a member whose log waits for disk space can be stopped",
        disk_full::shuts_down_while_waiting_for_space,
    ),
    ("a voter recovers unreadable entries from its peers", read_errors::voter_recovers_from_peers),
];

fn main() -> ExitCode {
    if std::env::var_os(IN_NAMESPACE_ENV).is_none() {
        let program = std::env::current_exe().expect("get current executable");
        let probe = Command::new("unshare").args(["--mount", "losetup", "--find"]).output();
        if !probe.is_ok_and(|probe| probe.status.success()) {
            println!("SKIPPED: the failing-disk tests need root and loop devices");
            return ExitCode::from(SKIPPED_EXIT_CODE);
        }
        let error =
            Command::new("unshare").arg("--mount").arg(program).env(IN_NAMESPACE_ENV, "1").exec();
        panic!("failed to re-execute the test: {error}");
    }
    let mut is_skipped = false;
    for file_system in [FileSystem::Ext4, FileSystem::Xfs] {
        if let Some(tool) = file_system.tools().iter().find(|tool| !is_installed(tool)) {
            println!("SKIPPED: {file_system}, which needs {tool}");
            is_skipped = true;
            continue;
        }
        for (name, test) in TESTS {
            test(file_system);
            println!("{file_system}: {name} ... ok");
        }
    }
    ExitCode::from(if is_skipped { SKIPPED_EXIT_CODE } else { 0 })
}

fn is_installed(tool: &str) -> bool {
    let mut command = Command::new(tool);
    command.arg("-V").stdout(Stdio::null()).stderr(Stdio::null()).status().is_ok()
}

fn options(directory: &Path) -> MemberOptions {
    let mut options = MemberOptions::new(directory);
    options.replica.segment_bytes = 4 << 20;
    options
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
}

/// The key and value length of each acknowledged write.
type AckedWrites = BTreeMap<String, usize>;

async fn put(store: &MemberStore, key: &str, len: usize) -> Result<(), Error> {
    store.txn(Txn::new(vec![Op::Put(Put::new(SYNOD, key, "x".repeat(len)))])).await.map(drop)
}

/// Opens the member and asserts that it has every acknowledged write.
async fn assert_recovers(directory: &Path, acknowledged: &AckedWrites) {
    let member = Member::open(options(directory)).expect("reopen member");
    assert_contains(&member.store(), acknowledged).await;
    member.shutdown().await;
}

async fn assert_contains(store: &MemberStore, acknowledged: &AckedWrites) {
    let all = RangeRequest::new(SYNOD, KeyRange::all());
    let found = store.range(all, Consistency::Linearizable).await.expect("read all keys");
    let found: AckedWrites =
        found.kvs.iter().map(|kv| (kv.key.to_text_lossy(), kv.value.len())).collect();
    for (key, len) in acknowledged {
        assert_eq!(found.get(key), Some(len), "{key} was acknowledged");
    }
}
