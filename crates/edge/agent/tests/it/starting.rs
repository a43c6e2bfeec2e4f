//! What an instance is given, and why one can't be started.

use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;

use synod_agent::instance_environment;
use synod_placement::{Desired, ExitCause, Instance, Phase};
use synod_registry::{AddressKey, AddressStore};
use synod_spec::{Kind, Template, TemplateSegment};
use synod_store::{KeyRange, RangeRequest, SYNOD, Store};

use crate::world::{APP, World, instance, port, text};

async fn cause_of(world: &World, service: &synod_spec::Service) -> String {
    world.assign("web-0-1", service).await;
    let status = world.until_exited("web-0-1").await;
    let exit = status.exit.unwrap();
    assert!(exit.failure);
    let ExitCause::StartFailed(cause) = exit.cause else { panic!("{:?}", exit.cause) };
    cause
}

#[tokio::test]
async fn an_instance_gets_its_environment_and_its_output_is_kept() {
    let world = World::new().await;
    let mut service = world.script(
        "echo $SYNOD_SLOT $SYNOD_INSTANCE $X p=$PORT $PORT_ADMIN_UI; \
        echo to-stderr >&2; exec sleep 1000",
    );
    service.ports = vec![port("http", None), port("admin-ui", None)];
    let segments = vec![
        TemplateSegment::AppName,
        TemplateSegment::Literal("/".into()),
        TemplateSegment::InstancePort { port: "http".into() },
    ];
    service.env.insert("X".into(), Template { segments });
    world.assign("web-0-1", &service).await;

    let status = world.until("web-0-1", |status| status.ready).await;
    assert!(status.pid.is_some() && status.started_ms.is_some(), "{status:?}");
    let (http, admin) = (status.ports["http"], status.ports["admin-ui"]);
    world.until_printed("to-stderr").await;
    let line = world.until_printed("p=").await;
    assert_eq!(line.text, format!("0 web-0-1 shop/{http} p={http} {admin}"));
    assert_eq!((line.service.as_str(), line.slot, line.instance.as_str()), ("web", 0, "web-0-1"));

    // Who wants to run something beside it is told the same.
    let told = instance_environment(&world.data_dir(), APP, "web-0-1").unwrap().unwrap();
    let path = std::env::var("PATH").unwrap();
    assert_eq!((&told["PORT"], &told["PATH"]), (&http.to_string(), &path));
    assert_eq!(told["X"], format!("shop/{http}"));
    assert!(!told.contains_key("SYNOD_RUN"), "{told:?}");
    let record = world.data_dir().join("instances/shop/web-0-1/environment.json");
    assert_eq!(record.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    // The first release kept no record.
    std::fs::remove_file(record).unwrap();
    let again = instance_environment(&world.data_dir(), APP, "web-0-1").unwrap().unwrap();
    assert_eq!(again["X"], told["X"]);
    world.end().await;
}

#[tokio::test]
async fn a_service_is_told_where_it_is_and_its_input_stays_open() {
    let world = World::new().await;
    let script = "import os, select
poll = select.poll()
poll.register(0)
print('open' if poll.poll(0) == [] else 'over', os.environ['PWD'])
import time; time.sleep(1000)";
    let mut service = world.command(&["python3", "-c", script]);
    world.assign("web-0-1", &service).await;
    // Python would keep the line back for ever.
    let line = world.until_printed("open").await;
    assert_eq!(line.text, format!("open {}", world.work_dir().display()));
    service.kind = Kind::Task;
    world.assign("web-0-2", &service).await;
    world.until_printed("over").await;
    world.end().await;
}

#[tokio::test]
async fn a_program_beside_an_instance_has_its_surroundings() {
    let world = World::new().await;
    let mut service = world.script("exec sleep 1000");
    service.env.insert("X".into(), text("its own"));
    world.assign("web-0-1", &service).await;
    world.until_running("web-0-1").await;
    let mut command = synod_agent::beside(&world.data_dir(), APP, "web-0-1", "sh").unwrap();
    let output = command.args(["-c", "echo $X in $(pwd)"]).output().unwrap();
    let expected = format!("its own in {}\n", world.work_dir().display());
    assert_eq!(String::from_utf8(output.stdout).unwrap(), expected);
    let none = synod_agent::beside(&world.data_dir(), APP, "web-0-2", "sh");
    assert_eq!(none.unwrap_err().kind(), std::io::ErrorKind::NotFound);
    world.end().await;
}

#[tokio::test]
async fn a_task_ends_well_and_stays_ended() {
    let mut world = World::new().await;
    let mut service = world.script("echo seeding");
    service.kind = Kind::Task;
    world.assign("web-0-1", &service).await;
    let exit = world.until_exited("web-0-1").await.exit.unwrap();
    assert_eq!((exit.cause, exit.failure), (ExitCause::Code(0), false));

    // Neither the same agent nor another starts it again; both have handled this when the
    // instance behind it is started.
    let again = world.script("exec sleep 1000");
    world.assign("web-0-2", &again).await;
    world.until_running("web-0-2").await;
    world.kill_agent().await;
    world.start_agent();
    world.assign("web-0-3", &again).await;
    world.until_running("web-0-3").await;
    assert_eq!(world.printed().await, ["seeding"]);
    world.end().await;
}

#[tokio::test]
async fn a_missing_program_is_named_and_its_path_is_the_callers_own_affair() {
    let world = World::new().await;
    let cause = cause_of(&world, &world.command(&["no-such-program", "x"])).await;
    let path = std::env::var("PATH").unwrap();
    assert!(cause.contains("no-such-program") && !cause.contains(&path), "{cause}");
    let told = instance_environment(&world.data_dir(), APP, "web-0-1").unwrap().unwrap();
    assert_eq!(told["PATH"], path);
    world.end().await;
}

#[tokio::test]
async fn a_missing_file_is_named_with_its_directory() {
    let world = World::new().await;
    let cause = cause_of(&world, &world.command(&["./bin/server"])).await;
    let dir = world.work_dir().to_str().unwrap().to_owned();
    assert!(cause.contains("bin/server") && cause.contains(&dir), "{cause}");
    world.end().await;
}

#[tokio::test]
async fn a_program_that_the_kernel_refuses_is_a_failed_start() {
    // One that is not there, and one that may not be run.
    for interpreter in ["/no/such/interpreter", "/dev/null"] {
        let world = World::new().await;
        let file = world.work_dir().join("tool");
        std::fs::write(&file, format!("#!{interpreter}\n")).unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o755)).unwrap();
        let cause = cause_of(&world, &world.command(&["./tool"])).await;
        assert!(cause.contains(interpreter) && !cause.contains("tool"), "{cause}");
        world.end().await;
    }
}

#[tokio::test]
async fn a_taken_port_is_named_with_the_remedy() {
    let world = World::new().await;
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let number = taken.local_addr().unwrap().port();
    let mut service = world.script("exec sleep 1000");
    service.ports = vec![port("http", Some(number))];
    let cause = cause_of(&world, &service).await;
    assert!(cause.contains(&format!("port http ({number}) is taken")), "{cause}");
    assert!(cause.contains("auto"), "{cause}");
    world.end().await;
}

#[tokio::test]
async fn a_port_of_another_instance_is_waited_for() {
    let world = World::new().await;
    let free = synod_testkit::reserved_address().port();
    let addresses = AddressStore::for_node(std::sync::Arc::new(world.store.clone()), "local");
    for name in ["web", "api"] {
        // A start would wait for it.
        let address = "127.0.0.1:4711".parse::<std::net::SocketAddr>().unwrap().into();
        addresses.put(&AddressKey::service(APP, name, "http"), address).await.unwrap();
    }
    let server = "import os, socket, time
s = socket.create_server(('127.0.0.1', int(os.environ['PORT'])))
print('listens', flush=True)
time.sleep(1000)";
    let mut service = world.command(&["python3", "-c", server]);
    service.ports = vec![port("http", Some(free))];
    world.assign("web-0-1", &service).await;
    world.until_printed("listens").await;
    service.name = "api".into();
    world.assign("api-0-2", &service).await;
    let waits = format!("waits for port http ({free}), which web-0-1 of app {APP} has");
    world.until("api-0-2", |status| status.reason.as_ref() == Some(&waits)).await;
    world.stop("web-0-1").await;
    world.until_running("api-0-2").await;
    world.end().await;
}

#[tokio::test]
async fn an_instance_waits_for_the_addresses_it_refers_to() {
    let world = World::new().await;
    let mut service = world.script("echo told $AT; exec sleep 1000");
    let part = synod_spec::EndpointPart::Url;
    let segments = vec![TemplateSegment::Route { route: "home".into(), part }];
    service.env.insert("AT".into(), Template { segments });
    world.assign("web-0-1", &service).await;
    let status = world.until("web-0-1", |status| status.reason.is_some()).await;
    assert_eq!(status.phase, Phase::Starting);
    assert!(status.reason.unwrap().contains("route home"));

    let store = std::sync::Arc::new(world.store.clone());
    let addresses = AddressStore::for_node(store, "local");
    let address = "127.0.0.1:4711".parse::<std::net::SocketAddr>().unwrap().into();
    addresses.put(&AddressKey::route(APP, "home"), address).await.unwrap();
    let status = world.until("web-0-1", |status| status.ready).await;
    assert_eq!(status.reason, None);
    world.until_printed("told http://127.0.0.1:4711").await;
    world.end().await;
}

#[tokio::test]
async fn what_is_held_or_stopped_is_not_started() {
    let world = World::new().await;
    let service = world.command(&["sh", "-c", "echo started"]);
    let mut held = instance("web-0-1", "web", Desired::Hold);
    held.wait_reasons = vec!["stock is not ready".into()];
    world.assign_as("web-0-2", &service, Desired::Stop).await;
    world.write_instance(&held).await;
    let exit = world.until_exited("web-0-2").await.exit.unwrap();
    assert!(!exit.failure);
    assert_eq!(world.status("web-0-1").await, None);
    assert!(world.printed().await.is_empty());

    held.desired = Desired::Run;
    world.write_instance(&held).await;
    world.until_exited("web-0-1").await;
    assert_eq!(world.printed().await, ["started"]);
    world.end().await;
}

#[tokio::test]
async fn the_node_says_what_it_enforces() {
    let world = World::new().await;
    let service = world.script("exec sleep 1000");
    world.assign("web-0-1", &service).await;
    world.until_running("web-0-1").await;
    let request = RangeRequest::new(SYNOD, KeyRange::prefix("nodes/"));
    let found = world.store.range(request, Default::default()).await.unwrap();
    let node: synod_placement::Node = synod_jobs::keys::decode(&found.kvs[0]).unwrap();
    assert_eq!((node.name.as_str(), node.eligible), ("local", true));
    assert!(node.attributes.contains_key("containment"));
    assert!(found.kvs[0].lease.is_some());
    world.end().await;
}

#[tokio::test]
async fn a_task_that_is_stopped_for_its_next_version_finishes_what_it_has_begun() {
    let world = World::new().await;
    let mut task = world.script("echo begun; while [ ! -e go ]; do sleep 0.05; done");
    task.kind = Kind::Task;
    world.assign("web-0-1", &task).await;
    world.until_printed("begun").await;
    let earlier = instance("web-0-1", &task.name, Desired::Stop);
    world.write_instance(&Instance { version: "earlier".into(), ..earlier }).await;
    // The agent has handled that when an instance behind it runs.
    world.assign("web-1-2", &task).await;
    world.until_running("web-1-2").await;
    std::fs::write(world.work_dir().join("go"), "").unwrap();
    assert_eq!(world.until_exited("web-0-1").await.exit.unwrap().cause, ExitCause::Code(0));
    world.end().await;
}

#[tokio::test]
async fn a_service_with_closed_stdin_reads_end_of_file() {
    let world = World::new().await;
    let mut service = world.script("cat; echo end of input; exec sleep 1000");
    service.close_stdin = true;
    world.assign("web-0-1", &service).await;
    world.until_printed("end of input").await;
    world.end().await;
}
