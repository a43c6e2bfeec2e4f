//! Tests a member whose disk is too small for its snapshots.
//!
//! Each test re-executes itself in a private mount namespace, with a tmpfs as the disk.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use synod_keyspace::HistoryBudget;
use synod_member::{Member, MemberOptions, OpenMemberError};
use synod_store::{Error, SYNOD, Store};

use crate::support::{get_value, put};

/// The environment variable that passes the disk's mount point to the re-executed test.
const DISK_ENV: &str = "SYNOD_TEST_SMALL_DISK";

/// The longest that a write may wait for disk space.
const WRITE_TIMEOUT: Duration = Duration::from_secs(45);

/// The disk fits two 4 MB snapshots and the log since the newer one, but not a third snapshot and
/// the log since the older one.
#[test]
fn survives_snapshots_that_do_not_fit() {
    with_small_disk(24 << 20, "survives_snapshots_that_do_not_fit", write_and_restart);
}

/// The disk fits two default-size segments and little else.
#[test]
fn restarts_after_disk_was_filled_and_freed() {
    with_small_disk(150_000_000, "restarts_after_disk_was_filled_and_freed", fill_and_empty);
}

#[test]
fn write_timeout_reports_full_disk() {
    with_small_disk(8 << 20, "write_timeout_reports_full_disk", async |disk: &Path| {
        let mut options = MemberOptions::new(disk.join("data"));
        options.replica.segment_bytes = 1 << 20;
        options.replica.raft.request_timeout = Duration::from_millis(200);
        let member = Member::open(options).expect("a start on a small disk");
        let (store, body) = (member.store(), "x".repeat(64 << 10));
        let deadline = Instant::now() + WRITE_TIMEOUT;
        let write_until_committed = async || {
            while let Err(error) = put(&store, "key", "value").await {
                assert!(Instant::now() < deadline, "{error}");
            }
        };
        write_until_committed().await;
        drop(fill(disk));
        for n in 0_u32.. {
            match put(&store, &format!("key-{n}"), &body).await {
                Err(Error::Unknown { reason }) if reason.contains("disk is full") => break,
                other => assert!(Instant::now() < deadline, "{other:?}"),
            }
        }
        std::fs::remove_file(disk.join("ballast")).unwrap();
        write_until_committed().await;
        member.shutdown().await;
    });
}

/// Re-executes the test `name` in a namespace, where it runs `body` on a disk of size `bytes`.
fn with_small_disk(bytes: u64, name: &str, body: impl AsyncFnOnce(&Path)) {
    if let Some(disk) = std::env::var_os(DISK_ENV) {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        return runtime.block_on(body(Path::new(&disk)));
    }
    let mount = format!(r#"mount -t tmpfs -o size={bytes} tmpfs "${DISK_ENV}" && exec "$0" "$@""#);
    let directory = tempfile::tempdir().unwrap();
    let unshare = |program: &Path, arguments: &[&str]| {
        let mut command = Command::new("unshare");
        command.args(["--mount", "--map-root-user", "sh", "-c", &mount]).arg(program);
        command.args(arguments).env(DISK_ENV, directory.path()).stdin(Stdio::null()).output()
    };
    if !unshare(Path::new("true"), &[]).is_ok_and(|probe| probe.status.success()) {
        // Bypass `eprintln!`, whose output is captured when a test passes.
        return std::io::stderr().write_all(b"\nSKIPPED: no disk can be mounted here\n\n").unwrap();
    }
    let test = format!("small_disk::{name}");
    let output = unshare(&std::env::current_exe().unwrap(), &["--exact", &test, "--nocapture"]);
    let output = output.unwrap();
    let (stdout, stderr) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && stdout.contains("1 passed"), "{stdout}{stderr}");
}

async fn write_and_restart(disk: &Path) {
    let mut options = MemberOptions::new(disk.join("data"));
    options.replica.segment_bytes = 4 << 20;
    options.replica.snapshot_after_bytes = 4 << 20;
    options.replica.history =
        HistoryBudget { bytes: 1 << 20, revisions_min: 1, ..HistoryBudget::default() };
    let body = "x".repeat(8 << 10);
    for round in 0..2 {
        let member = Member::open(options.clone()).expect("a start on a small disk");
        let store = member.store();
        for n in 0..4000 {
            let key = format!("key-{:03}", n % 400);
            let value = format!("{round} {n} {body}");
            let deadline = Instant::now() + WRITE_TIMEOUT;
            // On a busy machine the log can outrun the snapshot that frees space for it, so retry.
            while let Err(error) = put(&store, &key, &value).await {
                assert!(Instant::now() < deadline, "write on a full disk: {error}");
            }
            if n % 900 == 899 {
                // Wait for a snapshot. Otherwise, on a busy machine, the log can take the space
                // that the snapshot needs.
                while let Err(error) = store.snapshot().await {
                    assert!(Instant::now() < deadline, "snapshot keeps failing: {error}");
                }
            }
        }
        member.shutdown().await;
    }
    // Restart with only 64 KiB free.
    let ballast = fill(disk);
    ballast.set_len(ballast.metadata().unwrap().len() - (64 << 10)).unwrap();
    let member = Member::open(options.clone()).expect("a start on a full disk");
    put(&member.store(), "key-000", "last").await.expect("write on a full disk");
    member.store().snapshot().await.expect_err("snapshot must fail on a full disk");
    put(&member.store(), "key-000", "very last").await.expect("write on a full disk");
    std::fs::remove_file(disk.join("ballast")).unwrap();
    member.store().snapshot().await.expect("snapshot after freeing space");
    member.shutdown().await;
    // A new member cannot free any space, so it fails instead of waiting.
    let options = MemberOptions::new(disk.join("new"));
    let error = Member::open(options).expect_err("a log needs more than the whole disk");
    assert!(matches!(error, OpenMemberError::DiskFull { .. }), "{error}");
}

/// Fills the remaining disk space.
fn fill(disk: &Path) -> std::fs::File {
    let mut ballast = std::fs::File::create(disk.join("ballast")).unwrap();
    while ballast.write_all(&[0; 4096]).is_ok() {}
    ballast
}

/// Overwrites 3 MB of keys with more data in total than the disk holds.
async fn fill_and_empty(disk: &Path) {
    let options = MemberOptions::new(disk.join("data"));
    let body = "x".repeat(128 << 10);
    for round in 0..3 {
        let member = Member::open(options.clone()).expect("a start on a disk that was emptied");
        let store = member.store();
        if round > 0 {
            assert_eq!(get_value(&store, "round").await, Some((round - 1).to_string()));
        }
        for n in 0..560 {
            let revision = put(&store, &format!("key-{}", n % 24), &body).await.expect("write key");
            if n % 8 == 0 {
                store.compact(SYNOD, revision).await.expect("compact");
            }
        }
        put(&store, "round", &round.to_string()).await.expect("write key");
        drop(fill(disk));
        member.shutdown().await;
        std::fs::remove_file(disk.join("ballast")).unwrap();
    }
    Member::open(options).expect("a start on a disk that was emptied").shutdown().await;
}
