//! Recovery of instances whose records on disk or in the store are missing or corrupt.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use synod_jobs::keys;
use synod_placement::{Desired, ExitCause, InstanceStatus, Phase};
use synod_store::{EventKind, KeyRange, Op, Put, SYNOD, Store, Txn, Watch, WatchRequest};
use synod_sys::process::Process;
use synod_sys::signal::Signal;

use crate::harness::{APP, AgentHarness, instance, poll_until};

fn record_path(harness: &AgentHarness, id: &str) -> PathBuf {
    harness.instance_dir(id).join("assignment.json")
}

fn edit_record(harness: &AgentHarness, id: &str, edit: impl FnOnce(&mut Value)) {
    let mut value = serde_json::from_slice(&fs::read(record_path(harness, id)).unwrap()).unwrap();
    edit(&mut value);
    fs::write(record_path(harness, id), value.to_string()).unwrap();
}

async fn watch(harness: &AgentHarness, key: String) -> Watch {
    let request = WatchRequest { keyspace: SYNOD, range: KeyRange::key(key), from: None };
    harness.store.watch(request).await.unwrap()
}

/// Starts the next agent and waits until it registers its node, which it does after reading its
/// assignments.
async fn start_agent(harness: &mut AgentHarness) {
    let mut node = watch(harness, keys::node("local")).await;
    harness.start_agent();
    while node.next().await.unwrap().events.iter().all(|event| event.kind() == EventKind::Delete) {}
}

#[tokio::test]
async fn instance_survives_corrupt_records() {
    let corruptions: [fn(&AgentHarness); 4] = [
        |harness| fs::write(record_path(harness, "web-0-1"), "").unwrap(),
        |harness| fs::remove_file(record_path(harness, "web-0-1")).unwrap(),
        // A value that a later release might write.
        |harness| {
            edit_record(harness, "web-0-1", |value| value["service"]["kind"] = json!("daemon"));
        },
        |harness| {
            fs::write(record_path(harness, "web-0-1"), "{").unwrap();
            fs::write(harness.instance_dir("web-0-1").join("start.json"), "{").unwrap();
        },
    ];
    for corrupt in corruptions {
        let mut harness = AgentHarness::new().await;
        harness.assign("web-0-1", &harness.shell_service("exec sleep 1000")).await;
        let before = harness.wait_for_status("web-0-1", |status| status.ready).await;
        harness.kill_agent().await;
        corrupt(&harness);

        harness.start_agent();
        harness.assign("web-0-2", &harness.shell_service("exec sleep 1000")).await;
        harness.wait_for_status("web-0-2", |status| status.ready).await;
        assert_eq!(harness.status("web-0-1").await.unwrap(), before);
        harness.stop("web-0-1").await;
        let exit = harness.wait_for_exit("web-0-1").await.exit.unwrap();
        assert_eq!((exit.cause, exit.failure), (ExitCause::Signal(15), false));
        harness.shutdown().await;
    }
}

#[tokio::test]
async fn kills_all_processes_of_lost_instance() {
    let mut harness = AgentHarness::new().await;
    harness.assign("web-0-1", &harness.shell_service("sleep 1000 & echo up; wait")).await;
    harness.wait_for_line("up").await;
    harness.wait_for_running("web-0-1").await;
    harness.kill_agent().await;
    fs::remove_dir_all(harness.data_dir().join("instances")).unwrap();

    harness.start_agent();
    let exit = harness.wait_for_exit("web-0-1").await.exit.unwrap();
    assert_eq!(harness.running_pids(), [] as [u32; 0]);
    assert_eq!(exit.cause, ExitCause::ShimLost);
    harness.shutdown().await;
}

#[tokio::test]
async fn removes_unassigned_instance_with_corrupt_record() {
    let mut harness = AgentHarness::new().await;
    harness.assign("web-0-1", &harness.shell_service("exec sleep 1000")).await;
    harness.wait_for_running("web-0-1").await;
    harness.kill_agent().await;
    fs::write(record_path(&harness, "web-0-1"), "{").unwrap();
    harness.remove_instance("web-0-1").await;
    harness.start_agent();
    poll_until("the instance was not removed", || {
        harness.running_pids().is_empty() && !harness.instance_dir("web-0-1").exists()
    })
    .await;
    harness.shutdown().await;
}

/// Simulates an unkillable process by listing the test's own pid in a fake cgroup.
#[tokio::test]
async fn slot_stays_occupied_until_last_process_exits() {
    let mut harness = AgentHarness::new().await;
    harness.assign("web-0-1", &harness.shell_service("exec sleep 1000")).await;
    harness.wait_for_running("web-0-1").await;
    let shim = Process::find(harness.shim_pid("web-0-1")).unwrap();
    harness.kill_agent().await;
    shim.signal(Signal::KILL).unwrap();
    poll_until("the instance did not exit", || harness.running_pids().is_empty()).await;
    let group = harness.work_dir().join("group");
    fs::create_dir(&group).unwrap();
    fs::write(group.join("cgroup.kill"), "").unwrap();
    fs::write(group.join("cgroup.procs"), std::process::id().to_string()).unwrap();
    edit_record(&harness, "web-0-1", |value| {
        if let Some(real) = value["cgroup"].as_str() {
            let real = synod_sys::cgroup::Cgroup::from_path(real.into());
            real.remove_within(crate::harness::TIMEOUT).unwrap();
        }
        value["cgroup"] = json!(group);
    });

    harness.start_agent();
    let pid = format!("process {}", std::process::id());
    let reports_survivor = |status: &InstanceStatus| {
        assert_ne!(status.phase, Phase::Exited, "{status:?}");
        status.reason.as_ref().is_some_and(|reason| reason.contains(&pid))
    };
    let status = harness.wait_for_status("web-0-1", reports_survivor).await;
    assert_eq!((status.phase, status.ready), (Phase::Stopping, false));
    fs::write(group.join("cgroup.procs"), "").unwrap();
    let exit = harness.wait_for_exit("web-0-1").await.exit.unwrap();
    assert_eq!((exit.cause, exit.failure), (ExitCause::ShimLost, true));
    harness.shutdown().await;
}

#[tokio::test]
async fn reported_exit_is_final() {
    let mut harness = AgentHarness::new().await;
    harness.assign("web-0-1", &harness.shell_service("true")).await;
    let before = harness.wait_for_exit("web-0-1").await;
    assert!(!before.exit.as_ref().unwrap().failure);
    harness.kill_agent().await;
    // A full disk could have prevented writing the exit record.
    fs::remove_file(harness.instance_dir("web-0-1").join("exit.json")).unwrap();

    let mut watch = watch(&harness, keys::status(APP, "web-0-1")).await;
    start_agent(&mut harness).await;
    // A new instance with this id starts only after the first one's last status.
    let mut same_id = instance("web-0-1", "web", Desired::Run);
    same_id.created_ms = 2;
    harness.write_instance(&same_id).await;
    let reported = watch.next().await.unwrap();
    let reported: InstanceStatus = keys::decode(&reported.events[0].kv).unwrap();
    assert_ne!(reported.exit.map(|exit| exit.cause), Some(ExitCause::ShimLost));
    harness.shutdown().await;
}

#[tokio::test]
async fn unreadable_app_keeps_running() {
    let mut harness = AgentHarness::new().await;
    let service = harness.shell_service("exec sleep 1000");
    for id in ["web-0-1", "web-0-2"] {
        harness.assign(id, &service).await;
        harness.wait_for_status(id, |status| status.ready).await;
    }
    let before = harness.status("web-0-1").await.unwrap();
    harness.kill_agent().await;
    let newer = Put::new(SYNOD, keys::app(APP), r#"{"format":99,"value":{}}"#);
    harness.store.txn(Txn::new(vec![Op::Put(newer)])).await.unwrap();
    harness.remove_instance("web-0-2").await;

    start_agent(&mut harness).await;
    harness.assign("web-0-4", &service).await;
    harness.wait_for_status("web-0-4", |status| status.ready).await;
    assert_eq!(harness.status("web-0-1").await.unwrap(), before);
    poll_until("the unassigned instance was not removed", || {
        !harness.instance_dir("web-0-2").exists()
    })
    .await;
    harness.shutdown().await;
}
