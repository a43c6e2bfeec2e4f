//! Instances that were started before, and of which something on disk or in the store is gone.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use synod_jobs::keys;
use synod_placement::{Desired, ExitCause, InstanceStatus, Phase};
use synod_store::{EventKind, KeyRange, Op, Put, SYNOD, Store, Txn, Watch, WatchRequest};
use synod_sys::process::Process;
use synod_sys::signal::Signal;

use crate::world::{APP, World, instance, until};

fn record(world: &World, id: &str) -> PathBuf {
    world.instance_dir(id).join("assignment.json")
}

fn edit(world: &World, id: &str, edit: impl FnOnce(&mut Value)) {
    let mut value = serde_json::from_slice(&fs::read(record(world, id)).unwrap()).unwrap();
    edit(&mut value);
    fs::write(record(world, id), value.to_string()).unwrap();
}

async fn watch(world: &World, key: String) -> Watch {
    let request = WatchRequest { keyspace: SYNOD, range: KeyRange::key(key), from: None };
    world.store.watch(request).await.unwrap()
}

/// Starts the next agent, and waits until it has read what is assigned: then it announces its node.
async fn start_agent(world: &mut World) {
    let mut node = watch(world, keys::node("local")).await;
    world.start_agent();
    while node.next().await.unwrap().events.iter().all(|event| event.kind() == EventKind::Delete) {}
}

#[tokio::test]
async fn an_instance_runs_on_whatever_became_of_its_records() {
    let damages: [fn(&World); 4] = [
        |world| fs::write(record(world, "web-0-1"), "").unwrap(),
        |world| fs::remove_file(record(world, "web-0-1")).unwrap(),
        // As a later release may write it.
        |world| edit(world, "web-0-1", |value| value["service"]["kind"] = json!("daemon")),
        |world| {
            fs::write(record(world, "web-0-1"), "{").unwrap();
            fs::write(world.instance_dir("web-0-1").join("start.json"), "{").unwrap();
        },
    ];
    for damage in damages {
        let mut world = World::new().await;
        world.assign("web-0-1", &world.script("exec sleep 1000")).await;
        let before = world.until("web-0-1", |status| status.ready).await;
        world.kill_agent().await;
        damage(&world);

        world.start_agent();
        world.assign("web-0-2", &world.script("exec sleep 1000")).await;
        world.until("web-0-2", |status| status.ready).await;
        assert_eq!(world.status("web-0-1").await.unwrap(), before);
        world.stop("web-0-1").await;
        let exit = world.until_exited("web-0-1").await.exit.unwrap();
        assert_eq!((exit.cause, exit.failure), (ExitCause::Signal(15), false));
        world.end().await;
    }
}

#[tokio::test]
async fn nothing_is_left_of_an_instance_that_counts_as_lost() {
    let mut world = World::new().await;
    world.assign("web-0-1", &world.script("sleep 1000 & echo up; wait")).await;
    world.until_printed("up").await;
    world.until_running("web-0-1").await;
    world.kill_agent().await;
    fs::remove_dir_all(world.data_dir().join("instances")).unwrap();

    world.start_agent();
    let exit = world.until_exited("web-0-1").await.exit.unwrap();
    assert_eq!(world.left(), [] as [u32; 0]);
    assert_eq!(exit.cause, ExitCause::ShimLost);
    world.end().await;
}

#[tokio::test]
async fn a_damaged_record_of_what_is_not_wanted_any_more_goes_with_its_instance() {
    let mut world = World::new().await;
    world.assign("web-0-1", &world.script("exec sleep 1000")).await;
    world.until_running("web-0-1").await;
    world.kill_agent().await;
    fs::write(record(&world, "web-0-1"), "{").unwrap();
    world.forget("web-0-1").await;
    world.start_agent();
    until("it stays", || world.left().is_empty() && !world.instance_dir("web-0-1").exists()).await;
    world.end().await;
}

/// A process that can't be killed is played by this one, in a control group that is none.
#[tokio::test]
async fn a_slot_is_taken_until_the_last_process_has_gone() {
    let mut world = World::new().await;
    world.assign("web-0-1", &world.script("exec sleep 1000")).await;
    world.until_running("web-0-1").await;
    let shim = Process::find(world.shim("web-0-1")).unwrap();
    world.kill_agent().await;
    shim.signal(Signal::KILL).unwrap();
    until("the instance stays", || world.left().is_empty()).await;
    let group = world.work_dir().join("group");
    fs::create_dir(&group).unwrap();
    fs::write(group.join("cgroup.kill"), "").unwrap();
    fs::write(group.join("cgroup.procs"), std::process::id().to_string()).unwrap();
    edit(&world, "web-0-1", |value| {
        if let Some(real) = value["cgroup"].as_str() {
            let real = synod_sys::cgroup::Cgroup::from_path(real.into());
            real.remove_within(crate::world::SOON).unwrap();
        }
        value["cgroup"] = json!(group);
    });

    world.start_agent();
    let pid = format!("process {}", std::process::id());
    let stays = |status: &InstanceStatus| {
        assert_ne!(status.phase, Phase::Exited, "{status:?}");
        status.reason.as_ref().is_some_and(|reason| reason.contains(&pid))
    };
    let status = world.until("web-0-1", stays).await;
    assert_eq!((status.phase, status.ready), (Phase::Stopping, false));
    fs::write(group.join("cgroup.procs"), "").unwrap();
    let exit = world.until_exited("web-0-1").await.exit.unwrap();
    assert_eq!((exit.cause, exit.failure), (ExitCause::ShimLost, true));
    world.end().await;
}

#[tokio::test]
async fn an_end_that_was_told_stays_what_it_was() {
    let mut world = World::new().await;
    world.assign("web-0-1", &world.script("true")).await;
    let before = world.until_exited("web-0-1").await;
    assert!(!before.exit.as_ref().unwrap().failure);
    world.kill_agent().await;
    // A full disk may have kept it from being written.
    fs::remove_file(world.instance_dir("web-0-1").join("exit.json")).unwrap();

    let mut watch = watch(&world, keys::status(APP, "web-0-1")).await;
    start_agent(&mut world).await;
    // Another one of this id is started when all is said of the first.
    let mut again = instance("web-0-1", "web", Desired::Run);
    again.created_ms = 2;
    world.write_instance(&again).await;
    let told = watch.next().await.unwrap();
    let told: InstanceStatus = keys::decode(&told.events[0].kv).unwrap();
    assert_ne!(told.exit.map(|exit| exit.cause), Some(ExitCause::ShimLost));
    world.end().await;
}

#[tokio::test]
async fn an_app_that_cannot_be_read_runs_on_until_it_can() {
    let mut world = World::new().await;
    let service = world.script("exec sleep 1000");
    for id in ["web-0-1", "web-0-2"] {
        world.assign(id, &service).await;
        world.until(id, |status| status.ready).await;
    }
    let before = world.status("web-0-1").await.unwrap();
    world.kill_agent().await;
    let newer = Put::new(SYNOD, keys::app(APP), r#"{"format":99,"value":{}}"#);
    world.store.txn(Txn::new(vec![Op::Put(newer)])).await.unwrap();
    world.forget("web-0-2").await;

    start_agent(&mut world).await;
    world.assign("web-0-4", &service).await;
    world.until("web-0-4", |status| status.ready).await;
    assert_eq!(world.status("web-0-1").await.unwrap(), before);
    until("what is not wanted stays", || !world.instance_dir("web-0-2").exists()).await;
    world.end().await;
}
