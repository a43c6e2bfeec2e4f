//! Instances survive daemon restarts.

use synod_placement::{ExitCause, InstanceStatus, Phase};
use synod_spec::ProbeAction;
use synod_sys::process::Process;
use synod_sys::signal::Signal;

use crate::harness::{AgentHarness, poll_until, probe};

#[tokio::test]
async fn next_daemon_adopts_instance() {
    let mut harness = AgentHarness::new().await;
    let mut service = harness.shell_service("echo first; exec sleep 1000");
    // The line is printed only once, so readiness must carry over.
    service.health.ready = Some(probe(ProbeAction::Log { pattern: "^first$".into() }));
    harness.assign("web-0-1", &service).await;
    let before = harness.wait_for_status("web-0-1", |status| status.ready).await;
    harness.kill_agent().await;
    assert!(Process::find(before.pid.unwrap()).is_some());

    harness.start_agent();
    // Once the new agent starts an instance, it has processed the existing ones.
    harness.assign("web-0-2", &harness.shell_service("exec sleep 1000")).await;
    harness.wait_for_running("web-0-2").await;
    let after = harness.status("web-0-1").await.unwrap();
    assert_eq!(after, before);
    harness.stop("web-0-1").await;
    let exit = harness.wait_for_exit("web-0-1").await.exit.unwrap();
    assert_eq!((exit.cause, exit.failure), (ExitCause::Signal(15), false));
    harness.shutdown().await;
}

/// A killed agent cannot clean up its probe commands.
#[tokio::test]
async fn next_daemon_kills_stale_probe_commands() {
    let mut harness = AgentHarness::new().await;
    let mut service = harness.shell_service("exec sleep 1000");
    // The command leaves its process group, so the first agent does not kill it.
    let command = "test -e left && exit; setsid sh -c 'echo $$ > new; mv new left; exec sleep 1000' & \
                   while ! test -e left; do sleep 0.01; done";
    service.health.ready = Some(probe(ProbeAction::Exec { command: command.into() }));
    harness.assign("web-0-1", &service).await;
    harness.wait_for_status("web-0-1", |status| status.ready).await;
    harness.kill_agent().await;
    let pid = std::fs::read_to_string(harness.work_dir().join("left")).unwrap();
    let orphan = Process::find(pid.trim().parse().unwrap()).unwrap();

    harness.start_agent();
    poll_until("the probe's child is still running", || !orphan.is_running()).await;
    assert!(harness.wait_for_running("web-0-1").await.ready);
    harness.shutdown().await;
}

#[tokio::test]
async fn waits_for_slow_shim() {
    let mut harness = AgentHarness::new().await;
    harness.assign("web-0-1", &harness.shell_service("exec sleep 1000")).await;
    let before = harness.wait_for_status("web-0-1", |status| status.ready).await;
    let shim = Process::find(harness.shim_pid("web-0-1")).unwrap();
    harness.kill_agent().await;
    shim.signal(Signal::parse("STOP").unwrap()).unwrap();

    harness.start_agent();
    let is_unresponsive = |status: &InstanceStatus| {
        status.reason.as_ref().is_some_and(|reason| reason.contains("is not responding"))
    };
    assert!(harness.wait_for_status("web-0-1", is_unresponsive).await.ready, "it serves");
    shim.signal(Signal::parse("CONT").unwrap()).unwrap();
    let after = harness.wait_for_status("web-0-1", |status| !is_unresponsive(status)).await;
    assert_eq!(after, before);
    harness.shutdown().await;
}

#[tokio::test]
async fn records_exit_without_daemon() {
    let mut harness = AgentHarness::new().await;
    harness
        .assign(
            "web-0-1",
            &harness.shell_service("trap 'exit 9' USR1; echo up; while :; do sleep 0.01; done"),
        )
        .await;
    harness.wait_for_line("up").await;
    let pid = harness.wait_for_running("web-0-1").await.pid.unwrap();
    let shim = Process::find(harness.shim_pid("web-0-1")).unwrap();
    harness.kill_agent().await;
    Process::find(pid).unwrap().signal(Signal::parse("USR1").unwrap()).unwrap();
    poll_until("the shim did not exit", || !shim.is_running()).await;

    harness.start_agent();
    let exit = harness.wait_for_exit("web-0-1").await.exit.unwrap();
    assert_eq!((exit.cause, exit.failure, exit.unobserved), (ExitCause::Code(9), true, true));
    harness.shutdown().await;
}

#[tokio::test]
async fn detects_shim_killed_without_daemon() {
    let mut harness = AgentHarness::new().await;
    harness.assign("web-0-1", &harness.shell_service("setsid sleep 1000 & echo up; wait")).await;
    harness.wait_for_line("up").await;
    harness.wait_for_running("web-0-1").await;
    let shim = Process::find(harness.shim_pid("web-0-1")).unwrap();
    harness.kill_agent().await;
    shim.signal(Signal::KILL).unwrap();
    poll_until("the shim did not exit", || !shim.is_running()).await;

    harness.start_agent();
    let exit = harness.wait_for_exit("web-0-1").await.exit.unwrap();
    assert_eq!((exit.cause, exit.failure), (ExitCause::ShimLost, true));
    poll_until("processes are still running", || harness.running_pids().is_empty()).await;
    harness.shutdown().await;
}

#[tokio::test]
async fn stops_orphan_after_timeout() {
    let mut harness = AgentHarness::without_agent();
    harness.orphan_after_ms = Some(200);
    harness.start_agent();
    harness.assign("web-0-1", &harness.shell_service("echo up; exec sleep 1000")).await;
    harness.wait_for_line("up").await;
    harness.wait_for_running("web-0-1").await;
    let shim = Process::find(harness.shim_pid("web-0-1")).unwrap();
    let started = std::time::Instant::now();
    harness.kill_agent().await;
    poll_until("the orphan did not exit", || !shim.is_running()).await;
    assert!(started.elapsed().as_millis() >= 200, "{:?}", started.elapsed());

    harness.start_agent();
    let exit = harness.wait_for_exit("web-0-1").await.exit.unwrap();
    assert_eq!((exit.cause, exit.failure), (ExitCause::Signal(15), false));
    harness.shutdown().await;
}

#[tokio::test]
async fn next_daemon_applies_pending_stops() {
    let mut harness = AgentHarness::new().await;
    harness.assign("web-0-1", &harness.shell_service("exec sleep 1000")).await;
    harness.assign("web-0-2", &harness.shell_service("exec sleep 1000")).await;
    harness.wait_for_running("web-0-1").await;
    harness.wait_for_running("web-0-2").await;
    harness.kill_agent().await;
    harness.stop("web-0-1").await;
    harness.remove_instance("web-0-2").await;
    harness.start_agent();
    let exit = harness.wait_for_exit("web-0-1").await.exit.unwrap();
    assert!(!exit.failure);
    poll_until("the removed instance's directory still exists", || {
        !harness.instance_dir("web-0-2").exists()
    })
    .await;
    harness.shutdown().await;
}

#[tokio::test]
async fn vanished_instance_is_lost_and_not_restarted() {
    let mut harness = AgentHarness::new().await;
    harness.assign("web-0-1", &harness.shell_service("exec sleep 1000")).await;
    harness.wait_for_running("web-0-1").await;
    let shim = Process::find(harness.shim_pid("web-0-1")).unwrap();
    harness.kill_agent().await;
    shim.signal(Signal::KILL).unwrap();
    poll_until("the instance did not exit", || harness.running_pids().is_empty()).await;
    let record = std::fs::read(harness.instance_dir("web-0-1").join("assignment.json")).unwrap();
    let record: serde_json::Value = serde_json::from_slice(&record).unwrap();
    std::fs::remove_dir_all(harness.instance_dir("web-0-1")).unwrap();
    if let Some(cgroup) = record["cgroup"].as_str() {
        // Without the record, nothing else would remove the cgroup.
        let cgroup = synod_sys::cgroup::Cgroup::from_path(cgroup.into());
        cgroup.remove_within(crate::harness::TIMEOUT).unwrap();
    }
    harness.start_agent();
    let status = harness.wait_for_exit("web-0-1").await;
    assert_eq!(status.phase, Phase::Exited);
    assert_eq!(status.exit.unwrap().cause, ExitCause::ShimLost);
    harness.shutdown().await;
}

/// After a reboot another process may have the recorded id, and even the recorded start time.
#[tokio::test]
async fn shim_records_boot_id() {
    let harness = AgentHarness::new().await;
    harness.assign("web-0-1", &harness.shell_service("exec sleep 1000")).await;
    harness.wait_for_running("web-0-1").await;
    let record = std::fs::read(harness.instance_dir("web-0-1").join("start.json")).unwrap();
    let record: serde_json::Value = serde_json::from_slice(&record).unwrap();
    assert_eq!(record["boot"].as_str(), synod_sys::process::boot_id().as_deref());
    harness.shutdown().await;
}
