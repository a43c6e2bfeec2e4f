//! Tests `synod secret`, and backups of stores that have secrets.

use std::fs;

use serde_json::Value;

use crate::home::{CliOutput, TestHome, kill};

const MANIFEST: &str = r#"
app = "vault"
[secret.generated]
generate = "16B"
[secret.sourced]
file = "source.txt"
[secret.manual]
[service.api]
run = "$TEST_SERVICE"
ports.http = "auto"
env = { NEW = "${secret.generated}", OLD = "${secret.generated.previous}", SOURCED = "${secret.sourced}" }
files.manual = "secret.manual"
"#;

fn new_home() -> TestHome {
    let home = TestHome::new();
    home.manifest("app.toml", MANIFEST);
    fs::write(home.path("source.txt"), "from-file\n").unwrap();
    home
}

/// Runs a script, and checks its exit code and a part of its stderr.
#[track_caller]
fn check(home: &TestHome, script: &str, code: i32, message: &str) -> CliOutput {
    let output = home.shell(script);
    output.expect_code(code);
    output.expect_stderr(message);
    output
}

fn variable(home: &TestHome, name: &str) -> String {
    home.wait_for("api", "one ready instance", |rows| rows.len() == 1 && rows[0]["ready"] == true);
    let (status, value) = home.get("api.vault.localhost", &format!("/env/{name}"));
    assert_eq!(status, 200, "{value}");
    value
}

#[test]
fn sets_rotates_and_removes_secrets() {
    let home = &new_home();
    check(home, "synod secret key export key", 3, "the first secret creates it");
    home.run(["up", "--plan"]);
    assert!(!home.data_dir().join("root.key").exists());
    check(home, "synod up --detach", 2, "synod secret set manual");
    check(home, "synod daemon stop", 0, "");
    check(home, r"printf '\377\0\n' | synod secret set manual -m first", 0, "version 1");
    home.expect_nothing_running();
    let exec = "synod up --detach >&2; synod exec api -- sh -c 'cat $SYNOD_FILES/manual'";
    assert_eq!(check(home, exec, 0, "").0.stdout, b"\xff\0\n");
    assert_eq!(variable(home, "SOURCED"), "from-file");

    for arguments in ["set manual Zq7", "set manual=Zq7", "rotate manual --Zq7"] {
        let refused = check(home, &format!("synod secret {arguments}"), 2, "standard input");
        assert!(!refused.stderr().contains("Zq7"));
    }
    check(home, "synod secret set manual", 2, "between 1 byte and 64 KiB");
    check(home, "synod secret set manual --file /dev/zero", 2, "between 1 byte and 64 KiB");
    check(home, r"printf 'a\0' | synod secret set sourced", 2, "nothing was changed");
    check(home, "synod secret rm manual", 4, "used by api");

    let first = variable(home, "NEW");
    check(home, "synod secret rotate generated", 0, "--finish");
    assert_eq!(variable(home, "OLD"), first);
    assert_ne!(variable(home, "NEW"), first);
    check(home, "synod secret rotate generated", 4, "in progress");
    check(home, "synod secret ls >&2", 0, "rotating from 1");
    check(home, "synod secret rotate generated --finish", 0, "finished");
    assert_eq!(variable(home, "OLD"), "");

    check(home, "echo by-command | synod secret set sourced; synod up --detach", 0, "");
    assert_eq!(variable(home, "SOURCED"), "by-command");
    check(home, "synod down; synod secret rm sourced -m leaked", 0, "removed");
    check(home, "synod up --detach", 2, "was removed");
    let history = check(home, "synod secret history sourced --output json", 0, "");
    let history: Value = serde_json::from_str(&history.stdout()).unwrap();
    let origins = history["versions"].as_array().unwrap().iter().map(|entry| &entry["origin"]);
    assert_eq!(origins.collect::<Vec<_>>(), ["remove", "set", "source"]);
    assert_eq!(history["versions"][0]["note"]["message"], "leaked");
}

#[test]
fn restores_with_and_without_the_key() {
    let home = &new_home();
    check(home, "echo one | synod secret set manual; synod up --detach", 0, "");
    let generated = variable(home, "NEW");
    check(home, "synod secret key export old.key; synod secret key rotate", 0, "is now");
    kill(home.daemon_pid(), "KILL");
    check(home, "synod up --detach; synod secret key export old.key", 4, "name a new file");
    let key = check(home, "synod secret key export - | tee new.key", 0, "").stdout();
    let lacks_key = format!("lacks root key {}", key.rsplit(':').nth(1).unwrap());
    check(home, "synod snapshot save plain", 0, &lacks_key);
    check(home, "synod snapshot save - --quiet >piped", 0, &lacks_key);
    check(home, "synod snapshot save - --with-key >keyed", 0, "includes the root key");
    check(home, "synod snapshot status plain", 0, "which the file lacks");
    check(home, "synod snapshot status keyed", 0, "which the file includes");
    check(home, "cp old.key state/root.key; synod snapshot save keyed --with-key", 3, "is not in");
    check(home, "synod down", 0, "");
    home.expect_nothing_running();

    check(home, "rm -r state; synod snapshot restore plain --key-file old.key", 2, "nothing was");
    for script in [
        "synod snapshot restore keyed",
        "rm -r state; synod snapshot restore plain --key-file new.key",
        "rm -r state/store; synod snapshot restore plain",
    ] {
        assert!(!check(home, script, 0, "").stderr().contains("warning"), "{script}");
        assert_eq!(fs::read_to_string(home.data_dir().join("root.key")).unwrap(), key);
    }

    let names = "vault/generated, vault/manual, vault/sourced";
    check(home, "rm -r state; synod snapshot restore piped", 0, names);
    check(home, "echo two | synod secret set manual", 0, "version 2");
    check(home, "synod up --detach", 4, "cannot decrypt secret vault/generated");
    check(home, "synod secret key import old.key", 0, "vault/generated, vault/sourced");
    check(home, "synod secret key import - <new.key; synod up --detach", 0, "");
    assert_eq!(variable(home, "NEW"), generated);
    check(home, "synod exec api -- sh -c 'cat $SYNOD_FILES/manual' >&2", 0, "two");

    check(home, "synod down", 0, "");
    home.expect_nothing_running();
    check(home, "rm -r state; synod snapshot restore plain", 0, names);
    let set_again = "for name in manual generated; do echo again | synod secret set $name; done";
    check(home, &format!("{set_again}; synod up --detach"), 0, "");
    assert_eq!([variable(home, "NEW"), variable(home, "SOURCED")], ["again", "from-file"]);
}
