//! Tests that credentials reach every gateway process, and that a confined one still does its job.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;

use crate::data_plane::{connect, gateway_pids, wait_for};
use crate::home::{TestHome, get, kill};

const PUBLIC: &str = "SYNOD_GATEWAY_LISTEN=http://127.0.0.1:0";

const MANIFEST: &str = r#"
app = "door"

[secret.acme]
env = "ACME_KEY"

[service.idle]
run = "sleep 1000"

[route.keys]
host = "keys.test"
auth.keys.consumers = { acme = "secret.acme" }
respond = { status = 204 }
"#;

/// Sends a request with an API key, and reads the response's head.
fn status_on(mut stream: &TcpStream, key: &str) -> u16 {
    write!(stream, "GET / HTTP/1.1\r\nhost: keys.test\r\nx-api-key: {key}\r\n\r\n").expect("write");
    read_head(stream)[0].split(' ').nth(1).and_then(|code| code.parse().ok()).expect("a status")
}

fn read_head(stream: &TcpStream) -> Vec<String> {
    let lines = BufReader::new(stream).lines().map(|line| line.expect("read a line"));
    lines.take_while(|line| !line.is_empty()).collect()
}

/// Kills `others` and the daemon, and waits for the next daemon.
fn crash_daemon(home: &TestHome, others: &[u32]) {
    let old = home.daemon_pid();
    kill(old, "STOP");
    for pid in others.iter().chain([&old]) {
        kill(*pid, "KILL");
    }
    wait_for("the next daemon", || {
        home.run(["daemon", "status"]).0.status.success() && home.daemon_pid() != old
    });
}

#[test]
fn gateways_follow_changes_of_secrets() {
    let home = TestHome::new();
    home.manifest("app.toml", MANIFEST);
    home.shell("ACME_KEY=one synod up --detach").expect_code(0);
    let port = home.gateway_port();
    let statuses = || ["one", "two", "three"].map(|key| status_on(&connect(port, ""), key));
    assert_eq!(statuses(), [204, 401, 401]);
    home.shell("echo two | synod secret rotate acme").expect_code(0);
    assert_eq!(statuses(), [204, 204, 401]);
    home.shell("synod secret rotate acme --finish").expect_code(0);
    assert_eq!(statuses(), [401, 204, 401]);

    // This connection keeps a retiring gateway alive, through two more daemons.
    let old = connect(port, "");
    assert_eq!(status_on(&old, "two"), 204);
    home.shell(&format!("{PUBLIC} synod daemon restart; synod daemon restart")).expect_code(0);
    home.shell("echo three | synod secret set acme").expect_code(0);
    assert_eq!(status_on(&old, "two"), 401);
    assert_eq!(statuses(), [401, 401, 204]);
    drop(old);

    fs::rename(home.data_dir().join("root.key"), home.path("saved.key")).expect("move the key");
    home.shell("synod daemon restart").expect_code(0);
    wait_for("the loss of the secret", || statuses() == [503; 3]);
    home.shell("synod secret key import saved.key").expect_code(0);
    wait_for("the imported key", || statuses() == [401, 401, 204]);
}

#[test]
fn confined_gateway_resolves_names_and_restarts_the_daemon() {
    let home = TestHome::new();
    let provider = TcpListener::bind("127.0.0.1:0").expect("bind");
    let url = format!("http://localhost:{}/", provider.local_addr().expect("address").port());
    let route = format!("host = 'sso.test'\nauth.forward.to = '{url}'\nrespond.status = 204");
    home.manifest("app.toml", &format!("{MANIFEST}\n[route.sso]\n{route}"));
    home.shell(&format!("{PUBLIC} ACME_KEY=one synod up --detach")).expect_code(0);
    let port = home.gateway_port();
    let expect_confined = || {
        // The first response of a new process shows that it had the key before it served.
        assert_eq!(status_on(&connect(port, ""), "one"), 204);
        wait_for("a single gateway", || gateway_pids(&home).len() == 1);
        let pid = gateway_pids(&home)[0];
        for thread in fs::read_dir(format!("/proc/{pid}/task")).expect("threads").flatten() {
            let Ok(status) = fs::read_to_string(thread.path().join("status")) else { continue };
            assert!(status.contains("NoNewPrivs:\t1\nSeccomp:\t2"), "{status}");
        }
        let environment = fs::read_to_string(format!("/proc/{pid}/environ")).expect("environment");
        assert!(!environment.contains("SYNOD_DATA_DIR") && !environment.contains("ACME_KEY"));
        pid
    };
    let first = expect_confined();
    thread::spawn(move || {
        let (mut stream, _) = provider.accept().expect("accept");
        read_head(&stream);
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").expect("write");
    });
    assert_eq!(get(port, "sso.test", "/").expect("a response").0, 204);

    crash_daemon(&home, &[]);
    assert_eq!(expect_confined(), first);
    // The gateway follows the new daemon's store.
    home.manifest("app.toml", MANIFEST);
    home.shell("ACME_KEY=one synod up --detach").expect_code(0);
    assert_eq!(get(port, "sso.test", "/").expect("a response").0, 404);

    kill(home.process_with(&["proxy", "--broker"]).expect("a broker"), "KILL");
    wait_for("the gateway's exit", || !gateway_pids(&home).contains(&first));
    crash_daemon(&home, &[expect_confined()]);
    assert_eq!(status_on(&connect(home.gateway_port(), ""), "one"), 204);
    home.shell("synod down").expect_code(0);
    home.expect_nothing_running();
}

#[test]
fn why_names_an_unusable_policy() {
    let home = TestHome::new();
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
    let address = listener.local_addr().expect("an address");
    thread::spawn(move || listener.incoming().for_each(drop));
    let policy = format!("auth.forward.to = \"http://{address}/\"");
    let keys = r#"auth.keys.consumers = { acme = "secret.acme" }"#;
    home.manifest("app.toml", &MANIFEST.replace(keys, &policy));
    home.shell("ACME_KEY=one synod up --detach").expect_code(0);
    assert_eq!(status_on(&connect(home.gateway_port(), ""), "one"), 503);
    wait_for("the diagnosis", || {
        home.shell("synod why | grep 'route door/keys is unavailable'").0.status.success()
    });
}
