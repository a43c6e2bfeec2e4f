//! Adopts an instance of the first release, using a fake shim that sends that release's exact
//! messages.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command};
use std::thread;

use serde_json::{Value, json};
use synod_placement::{Desired, ExitCause, Phase};
use synod_sys::process::Process;

use crate::harness::{AgentHarness, instance, poll_until};

/// A fake shim of the first release, with a sleeping instance.
struct OldShim {
    directory: std::path::PathBuf,
    sleeper: Child,
    listener: UnixListener,
}

impl OldShim {
    /// Writes the records of a running instance, based on `testdata/released`.
    fn start(harness: &AgentHarness, id: &str) -> Self {
        let sleeper = Command::new("sleep").arg("1000").process_group(0).spawn().unwrap();
        let directory = harness.instance_dir(id);
        fs::create_dir_all(&directory).unwrap();
        let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../testdata/released");
        let found = fs::read_dir(released.join("instances")).unwrap().flatten();
        let orders = found
            .map(|entry| entry.path())
            .find(|path| path.display().to_string().contains("orders"));
        let read = |name: &str| -> Value {
            serde_json::from_slice(&fs::read(orders.as_ref().unwrap().join(name)).unwrap()).unwrap()
        };
        let mut assignment = read("assignment.json");
        // Change only the instance's identity. Use a mark that no process has, and no cgroup.
        assignment["instance"] = json!(id);
        assignment["created_ms"] = json!(1);
        assignment["mark"] = json!("nobody's");
        assignment["cgroup"] = Value::Null;
        assignment["service"]["health"] = json!({ "ready": null, "live": null, "start": null });
        let process = Process::find(sleeper.id()).unwrap();
        let mut start = read("start.json");
        // Record the sleeper as the shim, because the fake shim is this test's process.
        start["shim"] = json!({ "pid": process.pid, "start": process.start });
        start["instance"] = start["shim"].clone();
        fs::write(directory.join("assignment.json"), assignment.to_string()).unwrap();
        fs::write(directory.join("start.json"), start.to_string()).unwrap();
        let listener = synod_sys::socket::ShortPath::new(&directory.join("shim.sock")).unwrap();
        let listener = UnixListener::bind(listener.path()).unwrap();
        Self { directory, sleeper, listener }
    }

    fn status(&self, kind: &str, stopping: bool, exit: &str) -> String {
        let pid = self.sleeper.id();
        let start = Process::find(pid).map_or(0, |process| process.start);
        let protocol_field = if kind == "hello" { r#""protocol":1,"# } else { "" };
        format!(
            r#"{{"type":"{kind}",{protocol_field}"status":{{"instance":"web-0-1","shim":{{"pid":{pid},"start":{start}}},"process":{{"pid":{pid},"start":{start}}},"started_ms":6,"stopping":{stopping},"exit":{exit},"dropped_lines":0,"log_trouble":null}}}}"#
        )
    }

    /// Serves one daemon until it sends `forget`. Returns the lines received.
    fn serve(mut self) -> Vec<String> {
        let (mut stream, _) = self.listener.accept().unwrap();
        let send = |stream: &mut UnixStream, line: String| writeln!(stream, "{line}").unwrap();
        let lines = BufReader::new(stream.try_clone().unwrap()).lines();
        let mut received = Vec::new();
        for line in lines.map_while(Result::ok) {
            received.push(line.clone());
            match line.as_str() {
                r#"{"type":"hello","protocol":1,"role":"daemon"}"# => {
                    send(&mut stream, self.status("hello", false, "null"));
                }
                r#"{"type":"stop","grace_ms":null,"reason":"asked"}"# => {
                    send(&mut stream, self.status("status", true, "null"));
                    self.sleeper.kill().unwrap();
                    self.sleeper.wait().unwrap();
                    let exit = r#"{"cause":{"signal":15},"asked":true,"at_ms":1797637262796}"#;
                    fs::write(self.directory.join("exit.json"), exit).unwrap();
                    send(&mut stream, self.status("status", true, exit));
                }
                r#"{"type":"forget"}"# => break,
                _ => send(&mut stream, r#"{"type":"refused","reason":"not a request"}"#.to_owned()),
            }
        }
        received
    }
}

#[tokio::test]
async fn adopts_and_stops_first_release_instance() {
    let mut harness = AgentHarness::without_agent();
    let service = harness.command_service(&["sleep", "1000"]);
    harness.assign("web-0-1", &service).await;
    let shim = OldShim::start(&harness, "web-0-1");
    let pid = shim.sleeper.id();
    let shim = thread::spawn(move || shim.serve());

    harness.start_agent();
    let status = harness.wait_for_status("web-0-1", |status| status.ready).await;
    assert_eq!((status.phase, status.pid), (Phase::Running, Some(pid)));
    harness.write_instance(&instance("web-0-1", "web", Desired::Stop)).await;
    let exit = harness.wait_for_exit("web-0-1").await.exit.unwrap();
    assert_eq!((exit.cause, exit.failure), (ExitCause::Signal(15), false));
    poll_until("the daemon did not release the shim", || shim.is_finished()).await;
    let received = shim.join().unwrap();
    assert_eq!(received.len(), 3, "{received:?}");
    harness.shutdown().await;
}
