//! Tests `synod release` and `synod rollback`.

use std::fs;

use serde_json::Value;

use crate::home::{CliOutput, TestHome};

/// Runs a script, and checks its exit code and that it prints each of `parts`.
#[track_caller]
pub(crate) fn check(home: &TestHome, script: &str, code: i32, parts: &[&str]) -> CliOutput {
    let output = home.shell(script);
    output.expect_code(code);
    let text = output.stdout() + &output.stderr();
    for part in parts {
        assert!(text.contains(part), "`{script}` does not print {part:?}:\n{text}");
    }
    assert!(!text.contains("hush"), "`{script}` prints a variable or a secret:\n{text}");
    output
}

/// Returns the cause of each release, oldest first.
fn causes(home: &TestHome) -> String {
    let list = check(home, "synod release ls --output json", 0, &[]).stdout();
    let list: Value = serde_json::from_str(&list).unwrap();
    let releases = list["releases"].as_array().unwrap().iter().rev();
    releases.map(|release| release["cause"]["kind"].as_str().unwrap()).collect::<Vec<_>>().join(" ")
}

fn variable(home: &TestHome, service: &str, name: &str) -> String {
    home.get(&format!("{service}.back.localhost"), &format!("/env/{name}")).1
}

fn service(name: &str, settings: &str) -> String {
    format!("[service.{name}]\nrun = '$TEST_SERVICE'\nports.http = 'auto'\n{settings}\n")
}

fn write_manifest(home: &TestHome, parts: &[&str]) {
    home.manifest("app.toml", &format!("app = 'back'\n{}", parts.concat()));
}

#[test]
fn rollback_restores_manifest_and_config_but_not_secrets() {
    let home = TestHome::new();
    let other = service("other", "");
    let write = |number: u32, extra: &str| {
        fs::write(home.path("main.yaml"), format!("limit: {number}\n")).unwrap();
        let declared = "[config.main]\nfile = 'main.yaml'\n[secret.key]\ngenerate = '32B'\n";
        let env = format!("env.ALL = 'hush{number} ${{config.main.limit}} ${{secret.key}}'");
        write_manifest(&home, &[declared, &service("web", &env), &other, extra]);
    };
    write(1, "[subscription.audit]\non = ['order.placed']\n");
    check(&home, "synod up --detach; synod up --detach", 0, &[]);
    check(&home, "synod rollback", 3, &["no earlier release"]);
    check(&home, "synod rollback 9", 3, &["no release 9"]);
    let untouched = home.instance("other");
    write(2, "");
    check(&home, "synod up --detach; echo hush-key | synod secret set key", 0, &[]);
    let parts = ["+service.web.env.ALL = •", "+secret.key.version = 2", "-limit: 1\n+limit: 2"];
    check(&home, "synod release diff 1", 0, &parts);

    let parts =
        ["to release 1", "+limit: 1", "secret key: it stays at version 2", "next `synod up`"];
    check(&home, "synod rollback --plan", 0, &parts);
    assert_eq!(causes(&home), "apply apply secret");
    check(&home, "synod rollback --message 'too high'", 0, &["create subscription audit"]);
    assert_eq!(variable(&home, "web", "ALL"), "hush1 1 hush-key");
    assert_eq!(home.instance("other"), untouched);
    let parts = ["release 4 of back: rollback to 1", "too high", "config.main.version = 3"];
    check(&home, "synod release show; synod release show --output json", 0, &parts);
    check(&home, "synod rollback 1", 0, &["nothing to change"]);

    // The manifest is applied again, together with its configuration file.
    check(&home, "synod up --detach", 0, &[]);
    assert_eq!(variable(&home, "web", "ALL"), "hush2 2 hush-key");

    // A restored change by command still outlasts the unchanged file.
    let set = "for n in 3 4; do echo limit: $n >new; synod config set main --file new; done";
    check(&home, &format!("{set}; synod rollback; synod up --detach"), 0, &[]);
    assert_eq!(variable(&home, "web", "ALL"), "hush2 3 hush-key");

    write_manifest(&home, &[&other]);
    check(&home, "synod up --detach; synod secret rm key", 0, &[]);
    check(&home, "! synod rollback", 0, &["synod secret set key"]);
    check(&home, "synod down; synod rollback", 3, &["`synod up`"]);
    assert_eq!(causes(&home), "apply apply secret rollback apply config config rollback apply");
    home.expect_nothing_running();
}

#[test]
fn rollback_ignores_the_shell_that_runs_it() {
    let home = TestHome::new();
    fs::write(home.path("old.env"), "FROM_FILE=hush-file\n").unwrap();
    let old = service("old", "env_file = 'old.env'\nenv.KEY = '${env.OLD_KEY}'");
    write_manifest(&home, &[&service("web", "env.N = '1'"), &old]);
    check(&home, "ORIGIN=first OLD_KEY=hush-first synod up --detach", 0, &[]);
    let web = service("web", "env.N = '2'");
    write_manifest(&home, &[&web]);
    check(&home, "ORIGIN=second synod up --detach", 0, &[]);
    write_manifest(&home, &[&web, &service("new", "")]);
    check(&home, "ORIGIN=third synod up --detach; mv old.env moved.env", 0, &[]);

    let rollback = "ORIGIN=rollback OLD_KEY=hush-shell synod rollback 1";
    check(&home, rollback, 4, &["service old refers to ${env.OLD_KEY}", "nothing was changed"]);
    fs::write(home.path(".env"), "OLD_KEY=hush-dotenv\n").unwrap();
    check(&home, rollback, 4, &["the env_file of service old"]);
    fs::rename(home.path("moved.env"), home.path("old.env")).unwrap();
    check(&home, rollback, 0, &["create service old", "remove service new", "env files of old"]);
    // The first instance may still have been on standby. Only a new one shows the job's environment.
    check(&home, "synod restart web", 0, &[]);
    assert_eq!(["N", "ORIGIN"].map(|name| variable(&home, "web", name)), ["1", "second"]);
    let actual = ["ORIGIN", "KEY", "FROM_FILE"].map(|name| variable(&home, "old", name));
    assert_eq!(actual, ["third", "hush-dotenv", "hush-file"]);
}

#[test]
fn rollback_runs_restored_programs_but_deploys_no_edits() {
    let home = TestHome::new();
    write_manifest(&home, &["[service.web]\nrun = 'sh web.sh'\nports.http = 'auto'\n"]);
    let write =
        |number: u32| home.manifest("web.sh", &format!("export N={number}; exec $TEST_SERVICE"));
    for number in [1, 2] {
        write(number);
        check(&home, "synod up --detach", 0, &[]);
    }
    write(3);
    check(&home, "synod rollback", 0, &["nothing to change", "program files or builds of web"]);
    assert_eq!(variable(&home, "web", "N"), "2");
    write(1);
    let output = check(&home, "synod rollback", 0, &["web.sh changed"]);
    assert!(!output.stderr().contains("program files"), "{}", output.stderr());
    assert_eq!(variable(&home, "web", "N"), "1");

    check(&home, "mkdir next; cp app.toml next; sed s/N=1/N=4/ web.sh >next/web.sh", 0, &[]);
    check(&home, "cd next; synod up --detach --force; synod rollback", 4, &["`--force`"]);
    assert_eq!(variable(&home, "web", "N"), "4");
    check(&home, "synod rollback --app back --force", 0, &[]);
    assert_eq!(variable(&home, "web", "N"), "1");
}
