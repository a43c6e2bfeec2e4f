//! Stopping instances, reporting their exits, and cleaning up their processes.

use std::fs;
use std::io::Write;
use std::time::{Duration, Instant};

use synod_agent::offline;
use synod_jobs::keys;
use synod_logs::{LogStream, SegmentLimits};
use synod_placement::{Desired, ExitCause, InstanceStatus, Phase};
use synod_spec::{Kind, ProbeAction, Service};
use synod_store::{KeyRange, SYNOD, Store, WatchRequest};
use synod_sys::process::Process;
use synod_sys::signal::Signal;
use tokio::time::timeout;

use crate::harness::{APP, AgentHarness, TIMEOUT, instance, poll_until, probe};

/// Prints its process id and those of a child and of an orphan outside its process group.
const PROCESS_TREE: &str = "setsid sh -c 'sleep 1000 & echo orphan $!' & sleep 1000 & echo child $!; \
    echo main $$; wait; sleep 1000";

async fn process_tree(harness: &AgentHarness) -> Vec<Process> {
    let mut found = Vec::new();
    for prefix in ["orphan ", "child ", "main "] {
        let line = harness.wait_for_line(prefix).await.text;
        let pid = line.strip_prefix(prefix).unwrap().parse().unwrap();
        found.push(Process::find(pid).unwrap());
    }
    found
}

fn kill(pid: u32) {
    assert!(Process::find(pid).unwrap().signal(Signal::KILL).unwrap());
}

#[tokio::test]
async fn requested_stop_is_not_a_failure() {
    let harness = AgentHarness::new().await;
    let script = "trap 'echo bye; exit 7' TERM; echo up; while :; do sleep 0.01; done";
    harness.assign("web-0-1", &harness.shell_service(script)).await;
    harness.wait_for_line("up").await;
    harness.stop("web-0-1").await;
    let status = harness.wait_for_exit("web-0-1").await;
    let exit = status.exit.unwrap();
    assert_eq!((exit.cause, exit.failure), (ExitCause::Code(7), false));
    assert_eq!((status.pid, status.ready), (None, false));
    assert_eq!(harness.output().await, ["up", "bye"]);
    harness.shutdown().await;
}

#[tokio::test]
async fn kills_instance_after_grace() {
    let harness = AgentHarness::new().await;
    // Ignored signals stay ignored over exec.
    let mut service = harness.shell_service("trap '' TERM; echo deaf; exec sleep 1000");
    service.stop.grace = Duration::from_millis(300);
    harness.assign("web-0-1", &service).await;
    harness.wait_for_line("deaf").await;
    let started = Instant::now();
    harness.stop("web-0-1").await;
    let stopping =
        harness.wait_for_status("web-0-1", |status| status.phase >= Phase::Stopping).await;
    assert_eq!(stopping.phase, Phase::Stopping);
    let exit = harness.wait_for_exit("web-0-1").await.exit.unwrap();
    assert!(started.elapsed() >= service.stop.grace);
    assert_eq!((exit.cause, exit.failure), (ExitCause::Signal(9), false));
    // Log the kill: a restarted database only reports that it was interrupted, not why.
    harness.wait_for_line("killed because it had not exited").await;
    harness.shutdown().await;
}

#[tokio::test]
async fn logs_kill_of_child_after_main_process_exits() {
    let harness = AgentHarness::new().await;
    let script = "(trap '' TERM; echo deaf; exec sleep 1000) & trap 'exit 0' TERM; while :; do sleep 0.01; done";
    let mut service = harness.shell_service(script);
    service.stop.grace = Duration::from_millis(300);
    harness.assign("web-0-1", &service).await;
    harness.wait_for_line("deaf").await;
    harness.stop("web-0-1").await;
    let exit = harness.wait_for_exit("web-0-1").await.exit.unwrap();
    assert!(!exit.failure, "{exit:?}");
    let printed = harness.output().await;
    assert!(printed.last().unwrap().starts_with("killed because it had not exited"), "{printed:?}");
    harness.shutdown().await;
}

#[tokio::test]
async fn sends_configured_stop_signal() {
    let harness = AgentHarness::new().await;
    let script = "trap 'echo interrupted; exit 0' INT; echo up; while :; do sleep 0.01; done";
    let mut service = harness.shell_service(script);
    service.stop.signal = "INT".into();
    harness.assign("web-0-1", &service).await;
    harness.wait_for_line("up").await;
    harness.stop("web-0-1").await;
    harness.wait_for_exit("web-0-1").await;
    harness.wait_for_line("interrupted").await;
    harness.shutdown().await;
}

#[tokio::test]
async fn stops_processes_outside_process_group() {
    let harness = AgentHarness::new().await;
    harness.assign("web-0-1", &harness.shell_service(PROCESS_TREE)).await;
    let processes = process_tree(&harness).await;
    harness.stop("web-0-1").await;
    let exit = harness.wait_for_exit("web-0-1").await.exit.unwrap();
    assert_eq!((exit.cause, exit.failure), (ExitCause::Signal(15), false));
    assert!(!processes.iter().any(Process::is_running));
    harness.shutdown().await;
}

/// Counts its SIGTERMs. A second signal would abort a real server's graceful shutdown.
const SERVER: &str = "import os, signal, time
told = []
def on_term(*_):
    told.append(1)
    print('told', len(told), flush=True)
signal.signal(signal.SIGTERM, on_term)
print('up', flush=True)
while not os.path.exists('go'): time.sleep(0.01)
print('done', flush=True)
";

/// Passes the signal on, as npm does.
const LAUNCHER: &str = "import signal, subprocess
server = subprocess.Popen(['python3', 'server.py'])
signal.signal(signal.SIGTERM, lambda *_: server.send_signal(signal.SIGTERM))
server.wait()
";

#[tokio::test]
async fn signals_wrapped_server_once() {
    for (command, is_shell) in
        [(&["sh", "-c", "python3 server.py; true"][..], true), (&["python3", "launcher.py"], false)]
    {
        let harness = AgentHarness::new().await;
        fs::write(harness.work_dir().join("server.py"), SERVER).unwrap();
        fs::write(harness.work_dir().join("launcher.py"), LAUNCHER).unwrap();
        harness.assign("web-0-1", &harness.command_service(command)).await;
        harness.wait_for_line("up").await;
        let main_pid = harness.wait_for_running("web-0-1").await.pid.unwrap();
        harness.stop("web-0-1").await;
        harness.wait_for_line("told 1").await;
        if is_shell {
            // Wait until the shim has reaped the shell.
            let process = format!("/proc/{main_pid}");
            poll_until("the shell did not exit", || !fs::exists(&process).unwrap()).await;
        }
        fs::write(harness.work_dir().join("go"), "").unwrap();
        harness.wait_for_exit("web-0-1").await;
        assert_eq!(harness.output().await, ["up", "told 1", "done"], "{command:?}");
        harness.shutdown().await;
    }
}

#[tokio::test]
async fn stops_daemonized_program_and_logs_reason() {
    let harness = AgentHarness::new().await;
    let daemon = "trap 'echo asked; exit' TERM; echo up; while :; do sleep 0.01; done";
    let script = format!("setsid sh -c \"{daemon}\" & echo started");
    let task = Service { kind: Kind::Task, ..harness.shell_service(&script) };
    harness.assign("web-0-1", &task).await;
    let exit = harness.wait_for_exit("web-0-1").await.exit.unwrap();
    assert_eq!((exit.cause, exit.failure), (ExitCause::Code(0), false));
    let note = harness.wait_for_line("in the background").await;
    assert!(note.stream == LogStream::Synod && note.text.contains("sh"), "{note:?}");
    harness.wait_for_line("asked").await;
    harness.shutdown().await;
}

#[tokio::test]
async fn killing_main_process_stops_descendants() {
    let harness = AgentHarness::new().await;
    harness.assign("web-0-1", &harness.shell_service(PROCESS_TREE)).await;
    let processes = process_tree(&harness).await;
    let status = harness.wait_for_running("web-0-1").await;
    kill(status.pid.unwrap());
    let exit = harness.wait_for_exit("web-0-1").await.exit.unwrap();
    assert_eq!((exit.cause, exit.failure, exit.unobserved), (ExitCause::Signal(9), true, false));
    assert!(!processes.iter().any(Process::is_running));
    harness.shutdown().await;
}

#[tokio::test]
async fn killing_shim_stops_all_processes() {
    let harness = AgentHarness::new().await;
    harness.assign("web-0-1", &harness.shell_service(PROCESS_TREE)).await;
    let processes = process_tree(&harness).await;
    harness.wait_for_running("web-0-1").await;
    kill(harness.shim_pid("web-0-1"));
    let exit = harness.wait_for_exit("web-0-1").await.exit.unwrap();
    assert_eq!((exit.cause, exit.failure), (ExitCause::ShimLost, true));
    assert!(!processes.iter().any(Process::is_running));
    harness.shutdown().await;
}

#[tokio::test]
async fn ok_exit_decides_failure() {
    let harness = AgentHarness::new().await;
    let mut service = harness.shell_service("exit 3");
    harness.assign("web-0-1", &service).await;
    let exit = harness.wait_for_exit("web-0-1").await.exit.unwrap();
    assert_eq!((exit.cause, exit.failure), (ExitCause::Code(3), true));
    service.restart.ok_exit = vec![0, 3];
    harness.assign("web-0-2", &service).await;
    let exit = harness.wait_for_exit("web-0-2").await.exit.unwrap();
    assert_eq!((exit.cause, exit.failure), (ExitCause::Code(3), false));
    harness.shutdown().await;
}

#[tokio::test]
async fn exit_without_orphans_skips_stopping_phase() {
    let harness = AgentHarness::new().await;
    let range = KeyRange::key(keys::status(APP, "web-0-1"));
    let mut watch =
        harness.store.watch(WatchRequest { keyspace: SYNOD, range, from: None }).await.unwrap();
    harness.assign("web-0-1", &harness.shell_service("exit 3")).await;
    loop {
        let batch = timeout(TIMEOUT, watch.next()).await.unwrap().unwrap();
        let events = batch.events.iter();
        let statuses: Vec<InstanceStatus> =
            events.map(|event| keys::decode(&event.kv).unwrap()).collect();
        assert!(statuses.iter().all(|status| status.phase != Phase::Stopping), "{statuses:?}");
        if statuses.iter().any(|status| status.phase == Phase::Exited) {
            break;
        }
    }
    harness.shutdown().await;
}

#[tokio::test]
async fn keeps_final_output() {
    let harness = AgentHarness::new().await;
    let script = "i=0; while [ $i -lt 5000 ]; do echo line $i; i=$((i+1)); done; printf end";
    harness.assign("web-0-1", &harness.shell_service(script)).await;
    harness.wait_for_exit("web-0-1").await;
    let lines = harness.output().await;
    assert_eq!(
        (lines.len(), lines[4999].as_str(), lines[5000].as_str()),
        (5001, "line 4999", "end")
    );
    harness.shutdown().await;
}

/// As with `exec > >(tee app.log)`, where the reason of a crash comes last.
#[tokio::test]
async fn keeps_output_forwarded_by_helper_after_crash() {
    let harness = AgentHarness::new().await;
    let script = "mkfifo say; { while kill -0 $$ 2>/dev/null; do sleep 0.05; done; exec cat; } < say & \
                  exec > say; echo no such table; exit 3";
    harness.assign("web-0-1", &harness.shell_service(script)).await;
    let exit = harness.wait_for_exit("web-0-1").await.exit.unwrap();
    assert_eq!((exit.cause, exit.failure), (ExitCause::Code(3), true));
    assert_eq!(harness.output().await, ["no such table"]);
    harness.shutdown().await;
}

#[tokio::test]
async fn logs_rotate_and_outlive_instances() {
    let mut harness = AgentHarness::without_agent();
    harness.log_limits = SegmentLimits { segment_bytes: 4096, segments: 2 };
    harness.start_agent();
    let script = "i=0; while [ $i -lt 2000 ]; do echo line $i; i=$((i+1)); done";
    harness.assign("web-0-1", &harness.shell_service(script)).await;
    harness.wait_for_exit("web-0-1").await;
    harness.remove_instance("web-0-1").await;
    harness.assign("web-0-2", &harness.shell_service("echo second")).await;
    harness.wait_for_exit("web-0-2").await;

    let slot = harness.data_dir().join("logs/shop/web/0");
    assert_eq!(fs::read_dir(slot).unwrap().count(), 2);
    let lines = harness.output().await;
    assert_eq!(lines.last().unwrap(), "second");
    assert_eq!(lines[lines.len() - 2], "line 1999");
    assert!(lines.len() > 10 && lines.len() < 1990, "{}", lines.len());
    harness.shutdown().await;
}

#[tokio::test]
async fn full_disk_only_drops_log_lines() {
    let harness = AgentHarness::new().await;
    let fifo = harness.work_dir().join("say");
    let created = std::process::Command::new("mkfifo").arg(&fifo).status().unwrap();
    assert!(created.success());
    let script = "echo up; while read -r line; do echo \"$line\"; done < say; exec sleep 1000";
    harness.assign("web-0-1", &harness.shell_service(script)).await;
    harness.wait_for_line("up").await;
    let pid = harness.wait_for_running("web-0-1").await.pid;
    let mut input = fs::OpenOptions::new().write(true).open(&fifo).unwrap();

    // A file size limit makes the shim's writes fail like a full disk.
    let shim = harness.shim_pid("web-0-1");
    synod_sys::limit::limit_file_size_of(shim, Some(0)).unwrap();
    writeln!(input, "lost").unwrap();
    let reports_loss = |status: &InstanceStatus| {
        status.reason.as_ref().is_some_and(|reason| reason.contains("1 lines dropped"))
    };
    assert!(harness.wait_for_status("web-0-1", reports_loss).await.ready);

    synod_sys::limit::limit_file_size_of(shim, None).unwrap();
    writeln!(input, "kept").unwrap();
    harness.wait_for_line("kept").await;
    let status = harness.wait_for_status("web-0-1", |status| status.reason.is_none()).await;
    assert_eq!((status.phase, status.pid), (Phase::Running, pid));
    let lines = harness.output().await;
    assert_eq!(lines[0], "up");
    assert!(lines[1].starts_with("1 lines are missing here: "), "{lines:?}");
    assert_eq!(lines[2..], ["kept"]);
    drop(input);
    harness.shutdown().await;
}

#[tokio::test]
async fn removing_record_stops_instance_and_deletes_directory() {
    let harness = AgentHarness::new().await;
    harness.assign("web-0-1", &harness.shell_service("exec sleep 1000")).await;
    harness.wait_for_running("web-0-1").await;
    assert!(harness.instance_dir("web-0-1").exists());
    harness.remove_instance("web-0-1").await;
    poll_until("the instance's directory was not removed", || {
        !harness.instance_dir("web-0-1").exists()
    })
    .await;
    assert_eq!(harness.status("web-0-1").await, None);
    harness.shutdown().await;
}

#[tokio::test]
async fn instance_with_reused_id_waits_for_predecessor() {
    let harness = AgentHarness::new().await;
    harness.assign("web-0-1", &harness.shell_service("echo run; exec sleep 1000")).await;
    let first = harness.wait_for_running("web-0-1").await.pid;
    let mut same_id = instance("web-0-1", "web", Desired::Run);
    same_id.created_ms = 2;
    harness.write_instance(&same_id).await;
    let second = harness
        .wait_for_status("web-0-1", |status| status.pid.is_some() && status.pid != first)
        .await;
    assert_eq!(second.phase, Phase::Running);
    assert!(Process::find(first.unwrap()).is_none());
    harness.shutdown().await;
}

#[tokio::test]
async fn stops_instances_without_daemon() {
    let mut harness = AgentHarness::new().await;
    harness.assign("web-0-1", &harness.shell_service("echo one; exec sleep 1000")).await;
    harness.assign("web-0-2", &harness.shell_service(PROCESS_TREE)).await;
    process_tree(&harness).await;
    harness.wait_for_running("web-0-1").await;
    harness.wait_for_running("web-0-2").await;
    harness.kill_agent().await;
    let data_dir = harness.data_dir();
    let stopped =
        tokio::task::spawn_blocking(move || offline::stop_all(&data_dir, APP, None)).await;
    let stopped = stopped.unwrap().unwrap();
    assert_eq!(stopped.len(), 2);
    assert!(stopped.iter().all(|stopped| stopped.was_running));
    assert_eq!(harness.running_pids(), [] as [u32; 0]);

    // The next daemon reads the recorded exits.
    harness.start_agent();
    let exit = harness.wait_for_exit("web-0-1").await.exit.unwrap();
    assert_eq!((exit.cause, exit.failure), (ExitCause::Signal(15), false));
    harness.shutdown().await;
}

#[tokio::test]
async fn logs_requested_kill() {
    let harness = AgentHarness::new().await;
    let script = "trap 'echo waits' TERM; echo up; while :; do sleep 0.01; done";
    harness.assign("web-0-1", &harness.shell_service(script)).await;
    harness.wait_for_line("up").await;
    harness.stop("web-0-1").await;
    harness.wait_for_line("waits").await;
    let data_dir = harness.data_dir();
    let kill = move || offline::stop_all(&data_dir, APP, Some(Duration::ZERO));
    tokio::task::spawn_blocking(kill).await.unwrap().unwrap();
    harness.wait_for_line("killed before the end of its grace period").await;
    harness.shutdown().await;
}

#[tokio::test]
async fn stops_instance_with_corrupt_record() {
    let mut harness = AgentHarness::new().await;
    for id in ["web-0-1", "web-0-2"] {
        harness.assign(id, &harness.shell_service("exec sleep 1000")).await;
        harness.wait_for_running(id).await;
    }
    harness.kill_agent().await;
    let data_dir = harness.data_dir();
    let record = data_dir.join("instances").join(APP).join("web-0-1/assignment.json");
    fs::write(record, "{").unwrap();
    let stopped = tokio::task::spawn_blocking(move || offline::stop_all(&data_dir, APP, None));
    assert_eq!(stopped.await.unwrap().unwrap().len(), 2);
    assert_eq!(harness.running_pids(), [] as [u32; 0]);
}

/// The background process passes the probe, but is about to be stopped.
#[tokio::test]
async fn daemonized_service_is_never_ready() {
    let harness = AgentHarness::new().await;
    let range = KeyRange::key(keys::status(APP, "web-0-1"));
    let mut watch =
        harness.store.watch(WatchRequest { keyspace: SYNOD, range, from: None }).await.unwrap();
    let daemon = "while kill -0 $$; do sleep 0.01; done; sleep 0.2; echo listens; sleep 1000";
    let mut service = harness.shell_service(&format!("({daemon}) & echo started"));
    let pattern = "listens".into();
    service.health.ready = Some(probe(ProbeAction::Log { pattern }));
    harness.assign("web-0-1", &service).await;
    loop {
        let batch = timeout(TIMEOUT, watch.next()).await.unwrap().unwrap();
        let events = batch.events.iter();
        let statuses: Vec<InstanceStatus> =
            events.map(|event| keys::decode(&event.kv).unwrap()).collect();
        assert!(statuses.iter().all(|status| !status.ready), "{statuses:?}");
        if statuses.iter().any(|status| status.phase == Phase::Exited) {
            break;
        }
    }
    harness.shutdown().await;
}
