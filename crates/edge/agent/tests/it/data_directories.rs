//! Creating, locking and rebuilding data directories.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use synod_agent::offline;
use synod_placement::{DataDirectories, Desired, ExitCause, Instance, InstanceStatus, Phase};
use synod_spec::Service;
use synod_sys::directory_lock::DirectoryLock;

use crate::harness::{AgentHarness, instance, literal_template, poll_until};

/// Returns a service that uses `dir` as its data directory and prints the path.
fn service_with_data(harness: &AgentHarness, name: &str, dir: &Path, script: &str) -> Service {
    let name = name.to_owned();
    let data = Some(literal_template(dir.to_str().unwrap()));
    Service { name, data, ..harness.shell_service(&format!("echo has $SYNOD_DATA; {script}")) }
}

#[tokio::test]
async fn directory_stays_locked_until_last_process_exits() {
    let harness = AgentHarness::new().await;
    let (dir, link) = (harness.work_dir().join("pg/data"), harness.work_dir().join("link"));
    // This script closes all inherited descriptors, leaves its process group and outlives its
    // parent.
    let orphan_script = "import os, signal, time\n\
        signal.signal(signal.SIGTERM, signal.SIG_IGN)\n\
        os.setsid()\n\
        print('up', flush=True)\n\
        os.closerange(0, 1000)\n\
        while not os.path.exists('over'): time.sleep(0.01)\n";
    fs::write(harness.work_dir().join("leaver.py"), orphan_script).unwrap();
    let command = "python3 leaver.py & wait";
    harness.assign("web-0-1", &service_with_data(&harness, "web", &dir, command)).await;
    harness.wait_for_line("up").await;
    assert_eq!(harness.output().await[0], format!("has {}", dir.display()));
    assert_eq!(fs::metadata(&dir).unwrap().permissions().mode() & 0o777, 0o700);
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);

    symlink(&dir, &link).unwrap();
    harness
        .assign("next-0-2", &service_with_data(&harness, "next", &link, "exec sleep 1000"))
        .await;
    let is_waiting = |status: &InstanceStatus| {
        let reason = status.reason.as_deref().unwrap_or_default();
        reason.contains("service web of app shop")
            && reason.contains(link.to_str().unwrap())
            && reason.ends_with(" has locked")
    };
    harness.wait_for_status("next-0-2", is_waiting).await;
    harness.stop("web-0-1").await;
    harness.wait_for_status("web-0-1", |status| status.phase == Phase::Stopping).await;
    assert!(DirectoryLock::acquire(&dir).unwrap().is_none());
    fs::write(harness.work_dir().join("over"), "").unwrap();
    harness.wait_for_exit("web-0-1").await;
    harness.wait_for_running("next-0-2").await;
    harness.shutdown().await;
}

#[tokio::test]
async fn wait_reason_names_other_daemon() {
    let (theirs, ours) = (AgentHarness::new().await, AgentHarness::new().await);
    let dir = theirs.work_dir().join("pgdata");
    theirs
        .assign("db-0-1", &service_with_data(&theirs, "db", &dir, "echo up; exec sleep 1000"))
        .await;
    theirs.wait_for_line("up").await;
    ours.assign("db-0-1", &service_with_data(&ours, "db", &dir, "exec sleep 1000")).await;
    let other = format!(", under the daemon of {}", theirs.data_dir().display());
    let names_daemon = |status: &InstanceStatus| {
        status.reason.as_ref().is_some_and(|reason| reason.ends_with(&other))
    };
    ours.wait_for_status("db-0-1", names_daemon).await;
    theirs.shutdown().await;
    ours.wait_for_running("db-0-1").await;
    ours.shutdown().await;
}

#[tokio::test]
async fn can_stop_instance_waiting_for_directory() {
    let harness = AgentHarness::new().await;
    let dir = harness.work_dir().join("data");
    fs::create_dir(&dir).unwrap();
    let ours = DirectoryLock::acquire(&dir).unwrap().unwrap();
    harness.assign("web-0-1", &service_with_data(&harness, "web", &dir, "")).await;
    let reason = format!("process {}", std::process::id());
    let is_waiting =
        |status: &InstanceStatus| status.reason.as_ref().is_some_and(|r| r.contains(&reason));
    harness.wait_for_status("web-0-1", is_waiting).await;
    harness.stop("web-0-1").await;
    let exit = harness.wait_for_exit("web-0-1").await.exit.unwrap();
    assert!(!exit.failure, "{exit:?}");
    drop(ours);
    harness.shutdown().await;
}

#[tokio::test]
async fn reports_unusable_data_directory() {
    let harness = AgentHarness::new().await;
    let file = harness.work_dir().join("file");
    fs::write(&file, "").unwrap();
    harness.assign("web-0-1", &service_with_data(&harness, "web", &file, "")).await;
    let exit = harness.wait_for_exit("web-0-1").await.exit.unwrap();
    let ExitCause::StartFailed(reason) = exit.cause else { panic!("{exit:?}") };
    assert!(reason.contains(file.to_str().unwrap()) && reason.contains("`data`"), "{reason}");
    assert!(offline::apps(&harness.data_dir()).unwrap().is_empty());
    harness.shutdown().await;
}

#[tokio::test]
async fn rebuilding_instance_serves_once_directory_is_current() {
    let harness = AgentHarness::new().await;
    let dir = harness.work_dir().join("rows");
    let web = service_with_data(&harness, "web", &dir, "exec sleep 1000");
    harness.assign("web-0-1", &web).await;
    harness.wait_for_status("web-0-1", |status| status.ready).await;

    let mut directories = DataDirectories::default();
    directories.start_rebuild(|_| false);
    harness.set_directories(&web, directories.clone()).await;
    let second = Instance { directory: 1, ..instance("web-0-2", "web", Desired::Run) };
    harness.write_instance(&second).await;
    let status =
        harness.wait_for_status("web-0-2", |status| status.standby_address.is_some()).await;
    assert!(!status.ready && status.ready_ms.is_none(), "{status:?}");
    assert!(status.reason.is_some_and(|reason| reason.contains("rebuilding in a new directory")));
    harness.wait_for_line(&format!("has {}.1", dir.display())).await;

    directories.finish_rebuild(1);
    harness.set_directories(&web, directories.clone()).await;
    harness
        .wait_for_status("web-0-2", |status| status.ready && status.standby_address.is_none())
        .await;

    // An unneeded directory is deleted once it is unlocked.
    directories.prune();
    harness.set_directories(&web, directories).await;
    assert!(dir.exists(), "its owner runs");
    harness.stop("web-0-1").await;
    harness.wait_for_exit("web-0-1").await;
    poll_until("the old directory was not deleted", || !dir.exists()).await;
    assert!(harness.work_dir().join("rows.1").exists());
    harness.shutdown().await;
}
