//! Tests the delivery of configurations and secrets to instances.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::home::{TestHome, WAIT_TIMEOUT, kill};

/// Serves every content that it has loaded. Its worker would record a signal in the same list.
const SERVICE: &str = r#"
import http.server, os, signal, time

def read(name):
    return open(os.environ["SYNOD_FILES"] + "/" + name).read()

def load(*_):
    if read("value") == "fatal":
        time.sleep(0.1)
        os._exit(1)
    with open(os.environ["SYNOD_INSTANCE"], "a") as loads:
        loads.write(read("value") + " ")

class Handler(http.server.BaseHTTPRequestHandler):
    def reply(self, status, text):
        self.wfile.write(f"HTTP/1.0 {status} X\r\ncontent-length: {len(text)}\r\n\r\n{text}".encode())

    def do_GET(self):
        self.reply(200, open(os.environ["SYNOD_INSTANCE"]).read().strip())

    def do_POST(self):
        if os.path.exists("refuse"):
            return self.reply(500, "bad key " + read("tls/key") + " in" + " a path" * 20 + ": the cause")
        load()
        self.reply(204, "")

load()
print("loaded")
while os.path.exists("hold"):
    time.sleep(0.01)
signal.signal(signal.SIGHUP, load)
if os.fork() == 0:
    time.sleep(1000)
http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"#;

const VALUES: &str = r#"
app = "a"
config.value.value = "v1"
config.limits.value = { used = "x; $y", unused = 1 }
secret.key.file = "key.txt"
"#;

fn home_with(services: &str) -> TestHome {
    let home = TestHome::new();
    fs::write(home.path("service.py"), SERVICE).unwrap();
    fs::write(home.path("key.txt"), "hunter2").unwrap();
    home.manifest("app.toml", &format!("{VALUES}{services}"));
    home
}

/// Returns a service that is named after its reload mode, and runs below a shell.
fn service(reload: &str) -> String {
    let name = reload.split(':').next().unwrap();
    format!(
        "[service.{name}]\nrun = ['sh', '-c', 'python3 service.py && true']\nports.http = 'auto'\n\
         files = {{ value = 'config.value', 'tls/key' = 'secret.key' }}\nreload = '{reload}'\n\
         env.USED = '${{config.limits.used}}'\n"
    )
}

#[track_caller]
fn run(home: &TestHome, script: &str) -> String {
    let output = home.shell(script);
    output.expect_code(0);
    output.stdout().trim().to_owned()
}

fn set_value(home: &TestHome, text: &str, options: &str) {
    run(home, &format!("printf {text} >new; synod config set value --file new {options}"));
}

fn files(home: &TestHome, service: &str) -> PathBuf {
    run(home, &format!("synod exec {service} -- printenv SYNOD_FILES")).into()
}

fn loads(home: &TestHome, service: &str) -> String {
    home.get(&format!("{service}.a.localhost"), "/").1
}

#[track_caller]
fn wait_until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn each_mode_delivers_changes() {
    let home = home_with(&["roll", "signal:HUP", "http:/reload", "none"].map(service).concat());
    run(&home, "synod up --detach");
    let kept = || ["signal", "http", "none"].map(|service| home.instance(service));
    let (instances, rolled_files) = (kept(), files(&home, "roll"));

    // Neither a restart of the daemon nor an unused key causes a notification.
    run(&home, "synod daemon restart");
    run(&home, "synod config get limits | sed s/1/2/ >new; synod config set limits --file new");
    set_value(&home, "v2", "");
    wait_until(|| !rolled_files.exists() && loads(&home, "signal").ends_with("v2"));
    let loaded = ["roll", "signal", "http", "none"].map(|service| loads(&home, service));
    assert_eq!(loaded, ["v2", "v1 v2", "v1 v2", "v1"]);
    assert_eq!(fs::read_to_string(files(&home, "none").join("value")).unwrap(), "v2");
    assert_eq!(kept(), instances);
    wait_until(|| run(&home, "synod logs signal").contains("sent SIGHUP"));
}

#[test]
fn next_daemon_completes_failed_reload() {
    let home = home_with(&service("http:/reload"));
    run(&home, "synod up --detach; touch refuse");
    let (instance, file) = (home.instance("http"), files(&home, "http").join("value"));
    let failed = home.shell("printf v2 >new; synod config set value --file new");
    failed.expect_stderr("returned 500: bad key ${secret.key}");
    failed.expect_stderr("a path: the cause");

    set_value(&home, "v3", "--no-wait");
    wait_until(|| fs::read_to_string(&file).is_ok_and(|text| text == "v3"));
    kill(home.daemon_pid(), "KILL");
    run(&home, "synod daemon start; rm refuse");
    wait_until(|| loads(&home, "http").starts_with("v1 v3"));
    assert_eq!(home.instance("http"), instance);

    // The error of one change does not fail the next.
    home.shell("touch refuse; printf v4 >new; synod config set value --file new").expect_code(1);
    run(&home, "rm refuse; synod rollback");
}

#[test]
fn signal_waits_until_instance_is_ready() {
    let home = home_with(&service("signal:HUP"));
    run(&home, "synod up --detach; touch hold");
    kill(home.instance("signal").1, "KILL");
    wait_until(|| run(&home, "synod logs signal").matches("loaded").count() == 2);
    home.wait_for("signal", "its pid", |rows| rows.iter().any(|row| row["pid"].is_u64()));
    let file = files(&home, "signal").join("value");
    set_value(&home, "v2", "--no-wait");
    wait_until(|| fs::read_to_string(&file).is_ok_and(|text| text == "v2"));
    run(&home, "rm hold");
    wait_until(|| loads(&home, "signal") == "v1 v2");
    assert!(!run(&home, "synod logs signal").contains("reload failed"));
}

#[test]
fn fatal_reload_fails_the_change_but_not_its_undo() {
    let home = home_with(&service("signal:HUP"));
    run(&home, "synod up --detach");
    let failed = home.shell("printf fatal >new; synod config set value --file new");
    failed.expect_code(1);
    failed.expect_stderr("synod config rollback value 1");
    run(&home, "synod config rollback value 1");
    assert_eq!(loads(&home, "signal"), "v1");
}

#[test]
fn secrets_last_as_long_as_their_instance() {
    let user = if synod_sys::user::id() == 0 { "user = 'nobody'" } else { "" };
    let home = home_with(&format!(
        r#"
        [service.db]
        run = ["sh", "-c", 'echo "argument $0"; exec sleep 1000', "${{config.limits.used}}"]
        dir = "/"
        env.URL = "u:${{secret.key}}${{secret.key.previous}}@db"
        files.key = "secret.key"
        health.ready = "exec:test $URL = u:$(cat $SYNOD_FILES/key)@db"
        {user}
        [service.plain]
        run = "sleep 1000"
        files.value = "config.value"
        "#
    ));
    run(&home, "synod up --detach");
    wait_until(|| run(&home, "synod logs db").contains("argument x; $y"));
    assert!(files(&home, "plain").starts_with(home.data_dir()));
    let exec = "synod exec db -- sh -c 'echo $URL $(cat $SYNOD_FILES/key)'";
    let key = files(&home, "db").join("key");
    assert_eq!(key.metadata().unwrap().mode() & 0o777, 0o400);

    // The commands need no daemon, and the next daemon replaces a directory that has vanished.
    assert_eq!(run(&home, &format!("synod daemon stop; {exec}")), "u:hunter2@db hunter2");
    let directory = key.ancestors().nth(2).unwrap();
    for _ in 0..2 {
        fs::remove_dir_all(directory).unwrap();
        run(&home, "synod daemon start");
        wait_until(|| key.exists());
    }

    // A killed shim cannot clean up.
    home.wait_for("db", "it to be ready", |rows| rows[0]["ready"] == true);
    let (id, pid) = home.instance("db");
    run(&home, &format!("kill -9 $(cut -d' ' -f4 /proc/{pid}/stat)"));
    home.wait_for("db", "a new instance", |rows| rows[0]["id"] != id && rows[0]["ready"] == true);
    assert!(!directory.exists());

    // The shim cleans up without a daemon.
    let (directory, (_, pid)) = (files(&home, "db"), home.instance("db"));
    run(&home, &format!("synod daemon stop; kill {pid}"));
    wait_until(|| !directory.exists());

    // A start waits for the root key.
    run(&home, "mv state/root.key .; synod daemon start");
    wait_until(|| home.ps().to_string().contains("failed to read secret key"));
    run(&home, "mv root.key state");
    home.wait_for("db", "it to be ready", |rows| rows[0]["ready"] == true);

    let (directory, (id, _)) = (files(&home, "db"), home.instance("db"));
    run(&home, "synod stop db; echo hunter3 | synod secret set key");
    wait_until(|| !home.data_dir().join("instances/a").join(&id).exists());
    assert!(!directory.exists());
    assert_eq!(run(&home, exec), "u:hunter3@db hunter3");
    assert_eq!(run(&home, "grep -rls hunter state || true"), "");

    // That copy outlives neither its secret nor its service.
    run(&home, "echo hunter4 | synod secret set key");
    wait_until(|| !directory.exists());
    assert_eq!(run(&home, exec), "u:hunter4@db hunter4");
    run(&home, "sed -i s/service.db/service.renamed/ app.toml; synod up --detach");
    wait_until(|| !directory.exists());
}
