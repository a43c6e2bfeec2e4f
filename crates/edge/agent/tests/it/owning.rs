//! Directories that instances own.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use synod_agent::offline;
use synod_placement::{DataDirectories, Desired, ExitCause, Instance, InstanceStatus, Phase};
use synod_spec::Service;
use synod_sys::directory_lock::DirectoryLock;

use crate::world::{World, instance, text, until};

/// A service that owns `dir` and says where that is.
fn owner(world: &World, name: &str, dir: &Path, script: &str) -> Service {
    let name = name.to_owned();
    let data = Some(text(dir.to_str().unwrap()));
    Service { name, data, ..world.script(&format!("echo has $SYNOD_DATA; {script}")) }
}

#[tokio::test]
async fn a_directory_is_made_and_owned_until_the_last_process_has_gone() {
    let world = World::new().await;
    let (dir, link) = (world.work_dir().join("pg/data"), world.work_dir().join("link"));
    // Keeps nothing that it inherited, leaves its group and outlives its parent.
    let leaver = "import os, signal, time\n\
        signal.signal(signal.SIGTERM, signal.SIG_IGN)\n\
        os.setsid()\n\
        print('up', flush=True)\n\
        os.closerange(0, 1000)\n\
        while not os.path.exists('over'): time.sleep(0.01)\n";
    fs::write(world.work_dir().join("leaver.py"), leaver).unwrap();
    let leaves = "python3 leaver.py & wait";
    world.assign("web-0-1", &owner(&world, "web", &dir, leaves)).await;
    world.until_printed("up").await;
    assert_eq!(world.printed().await[0], format!("has {}", dir.display()));
    assert_eq!(fs::metadata(&dir).unwrap().permissions().mode() & 0o777, 0o700);
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);

    symlink(&dir, &link).unwrap();
    world.assign("next-0-2", &owner(&world, "next", &link, "exec sleep 1000")).await;
    let waits = |status: &InstanceStatus| {
        let reason = status.reason.as_deref().unwrap_or_default();
        reason.contains("service web of app shop")
            && reason.contains(link.to_str().unwrap())
            && reason.ends_with(" owns")
    };
    world.until("next-0-2", waits).await;
    world.stop("web-0-1").await;
    world.until("web-0-1", |status| status.phase == Phase::Stopping).await;
    assert!(DirectoryLock::acquire(&dir).unwrap().is_none());
    fs::write(world.work_dir().join("over"), "").unwrap();
    world.until_exited("web-0-1").await;
    world.until_running("next-0-2").await;
    world.end().await;
}

#[tokio::test]
async fn an_owner_that_another_daemon_runs_is_named_with_its_directory() {
    let (theirs, ours) = (World::new().await, World::new().await);
    let dir = theirs.work_dir().join("pgdata");
    theirs.assign("db-0-1", &owner(&theirs, "db", &dir, "echo up; exec sleep 1000")).await;
    theirs.until_printed("up").await;
    ours.assign("db-0-1", &owner(&ours, "db", &dir, "exec sleep 1000")).await;
    let other = format!(", under the daemon of {}", theirs.data_dir().display());
    let names = |status: &InstanceStatus| {
        status.reason.as_ref().is_some_and(|reason| reason.ends_with(&other))
    };
    ours.until("db-0-1", names).await;
    theirs.end().await;
    ours.until_running("db-0-1").await;
    ours.end().await;
}

#[tokio::test]
async fn whoever_waits_for_a_directory_can_be_stopped() {
    let world = World::new().await;
    let dir = world.work_dir().join("data");
    fs::create_dir(&dir).unwrap();
    let ours = DirectoryLock::acquire(&dir).unwrap().unwrap();
    world.assign("web-0-1", &owner(&world, "web", &dir, "")).await;
    let reason = format!("process {}", std::process::id());
    let waits =
        |status: &InstanceStatus| status.reason.as_ref().is_some_and(|r| r.contains(&reason));
    world.until("web-0-1", waits).await;
    world.stop("web-0-1").await;
    let exit = world.until_exited("web-0-1").await.exit.unwrap();
    assert!(!exit.failure, "{exit:?}");
    drop(ours);
    world.end().await;
}

#[tokio::test]
async fn what_cannot_be_owned_is_named_with_its_remedy() {
    let world = World::new().await;
    let file = world.work_dir().join("file");
    fs::write(&file, "").unwrap();
    world.assign("web-0-1", &owner(&world, "web", &file, "")).await;
    let exit = world.until_exited("web-0-1").await.exit.unwrap();
    let ExitCause::StartFailed(reason) = exit.cause else { panic!("{exit:?}") };
    assert!(reason.contains(file.to_str().unwrap()) && reason.contains("`data`"), "{reason}");
    assert!(offline::apps(&world.data_dir()).unwrap().is_empty());
    world.end().await;
}

#[tokio::test]
async fn who_fills_another_directory_takes_requests_once_that_is_the_current_one() {
    let world = World::new().await;
    let dir = world.work_dir().join("rows");
    let web = owner(&world, "web", &dir, "exec sleep 1000");
    world.assign("web-0-1", &web).await;
    world.until("web-0-1", |status| status.ready).await;

    let mut directories = DataDirectories::default();
    directories.start_rebuild(|_| false);
    world.set_directories(&web, directories.clone()).await;
    let second = Instance { directory: 1, ..instance("web-0-2", "web", Desired::Run) };
    world.write_instance(&second).await;
    let status = world.until("web-0-2", |status| status.standby.is_some()).await;
    assert!(!status.ready && status.ready_ms.is_none(), "{status:?}");
    assert!(status.reason.is_some_and(|reason| reason.contains("fills another directory")));
    world.until_printed(&format!("has {}.1", dir.display())).await;

    directories.finish_rebuild(1);
    world.set_directories(&web, directories.clone()).await;
    world.until("web-0-2", |status| status.ready && status.standby.is_none()).await;

    // What nobody needs is deleted when nobody owns it any more.
    directories.prune();
    world.set_directories(&web, directories).await;
    assert!(dir.exists(), "its owner runs");
    world.stop("web-0-1").await;
    world.until_exited("web-0-1").await;
    until("it stays", || !dir.exists()).await;
    assert!(world.work_dir().join("rows.1").exists());
    world.end().await;
}
