//! The environment of started instances, and start failures.

use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;

use synod_agent::instance_environment;
use synod_placement::{Desired, ExitCause, Instance, Phase};
use synod_registry::{AddressKey, AddressStore};
use synod_spec::{Kind, Template, TemplateSegment};
use synod_store::{KeyRange, RangeRequest, SYNOD, Store};

use crate::harness::{APP, AgentHarness, instance, literal_template, port};

async fn start_failure(harness: &AgentHarness, service: &synod_spec::Service) -> String {
    harness.assign("web-0-1", service).await;
    let status = harness.wait_for_exit("web-0-1").await;
    let exit = status.exit.unwrap();
    assert!(exit.failure);
    let ExitCause::StartFailed(cause) = exit.cause else { panic!("{:?}", exit.cause) };
    cause
}

#[tokio::test]
async fn sets_environment_and_logs_output() {
    let harness = AgentHarness::new().await;
    let mut service = harness.shell_service(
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
    harness.assign("web-0-1", &service).await;

    let status = harness.wait_for_status("web-0-1", |status| status.ready).await;
    assert!(status.pid.is_some() && status.started_ms.is_some(), "{status:?}");
    let (http, admin) = (status.ports["http"], status.ports["admin-ui"]);
    harness.wait_for_line("to-stderr").await;
    let line = harness.wait_for_line("p=").await;
    assert_eq!(line.text, format!("0 web-0-1 shop/{http} p={http} {admin}"));
    assert_eq!((line.service.as_str(), line.slot, line.instance.as_str()), ("web", 0, "web-0-1"));

    // `instance_environment` returns the same variables.
    let environment = instance_environment(&harness.data_dir(), APP, "web-0-1").unwrap().unwrap();
    let path = std::env::var("PATH").unwrap();
    assert_eq!((&environment["PORT"], &environment["PATH"]), (&http.to_string(), &path));
    assert_eq!(environment["X"], format!("shop/{http}"));
    assert!(!environment.contains_key("SYNOD_RUN"), "{environment:?}");
    let record = harness.data_dir().join("instances/shop/web-0-1/environment.json");
    assert_eq!(record.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    // The first release kept no record.
    std::fs::remove_file(record).unwrap();
    let again = instance_environment(&harness.data_dir(), APP, "web-0-1").unwrap().unwrap();
    assert_eq!(again["X"], environment["X"]);
    harness.shutdown().await;
}

#[tokio::test]
async fn service_gets_pwd_and_open_stdin() {
    let harness = AgentHarness::new().await;
    let script = "import os, select
poll = select.poll()
poll.register(0)
print('open' if poll.poll(0) == [] else 'over', os.environ['PWD'])
import time; time.sleep(1000)";
    let mut service = harness.command_service(&["python3", "-c", script]);
    harness.assign("web-0-1", &service).await;
    // Without `PYTHONUNBUFFERED`, Python would never flush this line.
    let line = harness.wait_for_line("open").await;
    assert_eq!(line.text, format!("open {}", harness.work_dir().display()));
    service.kind = Kind::Task;
    harness.assign("web-0-2", &service).await;
    harness.wait_for_line("over").await;
    harness.shutdown().await;
}

#[tokio::test]
async fn instance_command_uses_instance_environment() {
    let harness = AgentHarness::new().await;
    let mut service = harness.shell_service("exec sleep 1000");
    service.env.insert("X".into(), literal_template("its own"));
    harness.assign("web-0-1", &service).await;
    harness.wait_for_running("web-0-1").await;
    let mut command =
        synod_agent::instance_command(&harness.data_dir(), APP, "web-0-1", "sh").unwrap();
    let output = command.args(["-c", "echo $X in $(pwd)"]).output().unwrap();
    let expected = format!("its own in {}\n", harness.work_dir().display());
    assert_eq!(String::from_utf8(output.stdout).unwrap(), expected);
    let none = synod_agent::instance_command(&harness.data_dir(), APP, "web-0-2", "sh");
    assert_eq!(none.unwrap_err().kind(), std::io::ErrorKind::NotFound);
    harness.shutdown().await;
}

#[tokio::test]
async fn finished_task_does_not_rerun() {
    let mut harness = AgentHarness::new().await;
    let mut service = harness.shell_service("echo seeding");
    service.kind = Kind::Task;
    harness.assign("web-0-1", &service).await;
    let exit = harness.wait_for_exit("web-0-1").await.exit.unwrap();
    assert_eq!((exit.cause, exit.failure), (ExitCause::Code(0), false));

    // Neither this agent nor the next restarts the task. Once an agent has started a later
    // instance, it has processed the task.
    let later_service = harness.shell_service("exec sleep 1000");
    harness.assign("web-0-2", &later_service).await;
    harness.wait_for_running("web-0-2").await;
    harness.kill_agent().await;
    harness.start_agent();
    harness.assign("web-0-3", &later_service).await;
    harness.wait_for_running("web-0-3").await;
    assert_eq!(harness.output().await, ["seeding"]);
    harness.shutdown().await;
}

#[tokio::test]
async fn missing_program_error_omits_path() {
    let harness = AgentHarness::new().await;
    let cause = start_failure(&harness, &harness.command_service(&["no-such-program", "x"])).await;
    let path = std::env::var("PATH").unwrap();
    assert!(cause.contains("no-such-program") && !cause.contains(&path), "{cause}");
    let environment = instance_environment(&harness.data_dir(), APP, "web-0-1").unwrap().unwrap();
    assert_eq!(environment["PATH"], path);
    harness.shutdown().await;
}

#[tokio::test]
async fn missing_file_error_names_directory() {
    let harness = AgentHarness::new().await;
    let cause = start_failure(&harness, &harness.command_service(&["./bin/server"])).await;
    let dir = harness.work_dir().to_str().unwrap().to_owned();
    assert!(cause.contains("bin/server") && cause.contains(&dir), "{cause}");
    harness.shutdown().await;
}

#[tokio::test]
async fn bad_interpreter_fails_start() {
    // One interpreter is missing, and the other is not executable.
    for interpreter in ["/no/such/interpreter", "/dev/null"] {
        let harness = AgentHarness::new().await;
        let file = harness.work_dir().join("tool");
        std::fs::write(&file, format!("#!{interpreter}\n")).unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o755)).unwrap();
        let cause = start_failure(&harness, &harness.command_service(&["./tool"])).await;
        assert!(cause.contains(interpreter) && !cause.contains("tool"), "{cause}");
        harness.shutdown().await;
    }
}

#[tokio::test]
async fn reports_port_in_use() {
    let harness = AgentHarness::new().await;
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let number = taken.local_addr().unwrap().port();
    let mut service = harness.shell_service("exec sleep 1000");
    service.ports = vec![port("http", Some(number))];
    let cause = start_failure(&harness, &service).await;
    assert!(cause.contains(&format!("port http ({number}) is already in use")), "{cause}");
    assert!(cause.contains("auto"), "{cause}");
    harness.shutdown().await;
}

#[tokio::test]
async fn waits_for_port_of_other_instance() {
    let harness = AgentHarness::new().await;
    let free_port = synod_testkit::reserved_address().port();
    let addresses = AddressStore::for_node(std::sync::Arc::new(harness.store.clone()), "local");
    for name in ["web", "api"] {
        // Bind the service address, or the start would wait for it.
        let address = "127.0.0.1:4711".parse::<std::net::SocketAddr>().unwrap().into();
        addresses.put(&AddressKey::service(APP, name, "http"), address).await.unwrap();
    }
    let server = "import os, socket, time
s = socket.create_server(('127.0.0.1', int(os.environ['PORT'])))
print('listens', flush=True)
time.sleep(1000)";
    let mut service = harness.command_service(&["python3", "-c", server]);
    service.ports = vec![port("http", Some(free_port))];
    harness.assign("web-0-1", &service).await;
    harness.wait_for_line("listens").await;
    service.name = "api".into();
    harness.assign("api-0-2", &service).await;
    let reason =
        format!("waiting for port http ({free_port}), which is in use by web-0-1 of app {APP}");
    harness.wait_for_status("api-0-2", |status| status.reason.as_ref() == Some(&reason)).await;
    harness.stop("web-0-1").await;
    harness.wait_for_running("api-0-2").await;
    harness.shutdown().await;
}

#[tokio::test]
async fn waits_for_referenced_addresses() {
    let harness = AgentHarness::new().await;
    let mut service = harness.shell_service("echo told $AT; exec sleep 1000");
    let part = synod_spec::EndpointPart::Url;
    let segments = vec![TemplateSegment::Route { route: "home".into(), part }];
    service.env.insert("AT".into(), Template { segments });
    harness.assign("web-0-1", &service).await;
    let status = harness.wait_for_status("web-0-1", |status| status.reason.is_some()).await;
    assert_eq!(status.phase, Phase::Starting);
    assert!(status.reason.unwrap().contains("route home"));

    let store = std::sync::Arc::new(harness.store.clone());
    let addresses = AddressStore::for_node(store, "local");
    let address = "127.0.0.1:4711".parse::<std::net::SocketAddr>().unwrap().into();
    addresses.put(&AddressKey::route(APP, "home"), address).await.unwrap();
    let status = harness.wait_for_status("web-0-1", |status| status.ready).await;
    assert_eq!(status.reason, None);
    harness.wait_for_line("told http://127.0.0.1:4711").await;
    harness.shutdown().await;
}

#[tokio::test]
async fn does_not_start_held_or_stopped_instance() {
    let harness = AgentHarness::new().await;
    let service = harness.command_service(&["sh", "-c", "echo started"]);
    let mut held = instance("web-0-1", "web", Desired::Hold);
    held.wait_reasons = vec!["stock is not ready".into()];
    harness.assign_as("web-0-2", &service, Desired::Stop).await;
    harness.write_instance(&held).await;
    let exit = harness.wait_for_exit("web-0-2").await.exit.unwrap();
    assert!(!exit.failure);
    assert_eq!(harness.status("web-0-1").await, None);
    assert!(harness.output().await.is_empty());

    held.desired = Desired::Run;
    harness.write_instance(&held).await;
    harness.wait_for_exit("web-0-1").await;
    assert_eq!(harness.output().await, ["started"]);
    harness.shutdown().await;
}

#[tokio::test]
async fn node_reports_containment() {
    let harness = AgentHarness::new().await;
    let service = harness.shell_service("exec sleep 1000");
    harness.assign("web-0-1", &service).await;
    harness.wait_for_running("web-0-1").await;
    let request = RangeRequest::new(SYNOD, KeyRange::prefix("nodes/"));
    let found = harness.store.range(request, Default::default()).await.unwrap();
    let node: synod_placement::Node = synod_jobs::keys::decode(&found.kvs[0]).unwrap();
    assert_eq!((node.name.as_str(), node.eligible), ("local", true));
    assert!(node.attributes.contains_key("containment"));
    assert!(found.kvs[0].lease.is_some());
    harness.shutdown().await;
}

#[tokio::test]
async fn outdated_task_runs_to_completion() {
    let harness = AgentHarness::new().await;
    let mut task = harness.shell_service("echo begun; while [ ! -e go ]; do sleep 0.05; done");
    task.kind = Kind::Task;
    harness.assign("web-0-1", &task).await;
    harness.wait_for_line("begun").await;
    let earlier = instance("web-0-1", &task.name, Desired::Stop);
    harness.write_instance(&Instance { version: "earlier".into(), ..earlier }).await;
    // Once a later instance runs, the agent has processed the stop.
    harness.assign("web-1-2", &task).await;
    harness.wait_for_running("web-1-2").await;
    std::fs::write(harness.work_dir().join("go"), "").unwrap();
    assert_eq!(harness.wait_for_exit("web-0-1").await.exit.unwrap().cause, ExitCause::Code(0));
    harness.shutdown().await;
}

#[tokio::test]
async fn closed_stdin_reads_eof() {
    let harness = AgentHarness::new().await;
    let mut service = harness.shell_service("cat; echo end of input; exec sleep 1000");
    service.close_stdin = true;
    harness.assign("web-0-1", &service).await;
    harness.wait_for_line("end of input").await;
    harness.shutdown().await;
}
