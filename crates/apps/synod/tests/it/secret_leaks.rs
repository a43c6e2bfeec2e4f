//! Searches everything that Synod stores, prints and serves for known secrets.

use std::fs;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;

use serde_json::Value;

use crate::console::ConsoleLink;
use crate::home::{CliOutput, TestHome, WAIT_TIMEOUT};

/// Every secret value starts with this text.
const MARKER: &str = "Zq7xK9";
/// The marker as text, in base64, in hexadecimal, and as a JSON array.
const ENCODINGS: [&str; 4] = [MARKER, "WnE3eEs5", "5a7137784b39", "90,113,55,120,75,57"];

const MANIFEST: &str = r#"
app = "vault"
[config.main]
value = { limit = 1 }
[secret.main]
env = "SOURCE"
[secret.from-file]
file = "source.txt"
[secret.by-command]
[service.owner]
run = "$TEST_SERVICE"
ports.http = "auto"
env = { KEY = "${secret.main}", OLD = "${secret.main.previous}", URL = "db://u:${secret.by-command}@db" }
files.key = "secret.from-file"
health.ready = "exec:echo $KEY $URL; cat $SYNOD_FILES/key; test ! -e unhealthy"
[service.other]
build = "env"
run = ["sh", "-c", "env; exec $TEST_SERVICE"]
ports.http = "auto"
"#;

#[track_caller]
fn assert_clean(place: &str, bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    for encoding in ENCODINGS {
        assert!(!text.contains(encoding), "{place} contains a secret, as {encoding}");
    }
}

/// Runs a script in a shell that has the secret's source variable, and searches its output.
#[track_caller]
fn run_clean(home: &TestHome, script: &str) -> CliOutput {
    let output = home.shell(&format!("export SOURCE={MARKER}-env SYNOD_LOG=debug; {script}"));
    output.expect_code(0);
    assert_clean(script, &output.0.stdout);
    assert_clean(script, &output.0.stderr);
    output
}

fn search_files(path: &Path) {
    if path.is_dir() {
        // The daemon may remove files during the search.
        for entry in fs::read_dir(path).into_iter().flatten().flatten() {
            if !entry.path().is_symlink() {
                search_files(&entry.path());
            }
        }
    } else if path.is_file() {
        assert_clean(&path.display().to_string(), &fs::read(path).unwrap_or_default());
    }
}

fn admin_get(home: &TestHome, path: &str) -> Vec<u8> {
    let mut stream = UnixStream::connect(home.data_dir().join("api.sock")).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    write!(stream, "GET {path} HTTP/1.0\r\nhost: localhost\r\n\r\n").unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).unwrap_or_else(|error| panic!("{path}: {error}"));
    response
}

/// Searches the response of every `GET` route in the OpenAPI document, except endless streams.
fn search_api(home: &TestHome) {
    let document: Value =
        serde_json::from_str(include_str!("../../../../../docs/openapi.json")).unwrap();
    let mut successful = Vec::new();
    for (template, operations) in document["paths"].as_object().unwrap() {
        if operations.get("get").is_none() || template.ends_with("/watch") {
            continue;
        }
        let segments = template.split('/').map(|segment| match segment {
            "{app}" => "vault",
            "{service}" => "owner",
            "{name}" => "main",
            _ if segment.starts_with('{') => "1",
            _ => segment,
        });
        let path = segments.collect::<Vec<_>>().join("/");
        let response = admin_get(home, &path);
        assert_clean(&path, &response);
        if response.starts_with(b"HTTP/1.0 200") {
            successful.push(path);
        }
    }
    for path in ["/v1/apps/vault/secrets", "/v1/apps/vault/releases/1", "/metrics"] {
        assert!(successful.iter().any(|found| found == path), "no {path} in {successful:?}");
    }
}

fn search_console(link: &ConsoleLink) {
    let cookie = link.open();
    let pages =
        "/ /changes /configs /keys /logs /secrets /secret?name=main /service?name=owner /traces";
    for page in pages.split(' ') {
        let response = link.request(&format!("GET {page}"), &[&cookie]);
        assert!(response.starts_with("HTTP/1.1 200"), "{page}: {response}");
        assert_clean(page, response.as_bytes());
    }
}

#[test]
fn secret_reaches_only_its_service() {
    let home = TestHome::new();
    home.manifest("app.toml", MANIFEST);
    fs::write(home.path("source.txt"), format!("{MARKER}-file")).unwrap();
    run_clean(&home, &format!("echo {MARKER}-command | synod secret set by-command"));
    let up = run_clean(&home, "synod check; synod up --plan; synod up --detach");
    search_files(&home.data_dir());
    run_clean(&home, &format!("echo {MARKER}-rotated | synod secret rotate main"));
    home.wait_for("owner", "the old instance to exit", |rows| rows.len() == 1);

    let variable = |name: &str| home.get("owner.vault.localhost", &format!("/env/{name}")).1;
    assert_eq!(variable("KEY"), format!("{MARKER}-rotated"));
    assert_eq!(variable("OLD"), format!("{MARKER}-env"));
    assert!(home.run(["env", "owner"]).stdout().contains(&format!("{MARKER}-command")));
    let exec = home.run(["exec", "owner", "--", "sh", "-c", "cat $SYNOD_FILES/key"]);
    assert_eq!(exec.stdout(), format!("{MARKER}-file"));

    // The failing probe prints the secrets, and Synod reports its output.
    fs::write(home.path("unhealthy"), "").unwrap();
    home.wait_for("owner", "the probe to fail", |rows| rows[0]["ready"] == false);
    fs::write(home.path("source.txt"), format!("{MARKER}-edited")).unwrap();
    let commands = "ps, logs, env other, secret ls, secret history main, release ls, \
                    release show, release diff 1 2, rollback 1 --plan";
    for command in commands.split(", ") {
        run_clean(&home, &format!("synod {command}; synod {command} --output json"));
    }
    run_clean(&home, "synod up --plan; synod why owner || true; synod doctor || true");
    run_clean(&home, "mkdir backups; synod snapshot save backups/plain");
    run_clean(&home, "synod snapshot save backups/with-key --with-key");
    search_files(&home.path("backups"));
    search_api(&home);
    search_console(&ConsoleLink::find_in(&up.stderr()));
    search_files(&home.data_dir());
    for pid in home.processes() {
        assert_clean(
            "a command line",
            &fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default(),
        );
    }

    let files = home.run(["exec", "owner", "--", "printenv", "SYNOD_FILES"]).stdout();
    assert!(Path::new(files.trim()).exists(), "{files}");
    run_clean(&home, "synod down");
    search_files(&home.data_dir());
    assert!(!Path::new(files.trim()).exists(), "{files} outlived its instance");
}
