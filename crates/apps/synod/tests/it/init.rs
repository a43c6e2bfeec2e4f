//! Tests the tutorial, `synod init`, shell completions and manual pages.

use std::fs;
use std::process::Command;

use synod_manual::{CodeSnippet, DocPage};

use crate::home::TestHome;
use crate::skipped::skipped;

#[test]
fn tutorial_works() {
    if Command::new("curl").arg("--version").output().is_err() {
        assert!(std::env::var_os("CI").is_none(), "CI needs curl");
        return skipped("the tutorial needs curl");
    }
    let home = TestHome::new();
    home.run(["daemon", "start"]).expect_code(0);
    let script: String = DocPage::read("docs/start/first-app.md")
        .code()
        .iter()
        .filter_map(CodeSnippet::script)
        .collect();
    let script = script.replace(":8080", &format!(":{}", home.daemon_gateway_port()));
    let output = home.shell(&script);
    output.expect_code(0);
    for needle in ["Hello from api-0-", "Hello from api-1-", "Howdy from api-"] {
        assert!(output.stdout().contains(needle), "no {needle:?} in:\n{}", output.stdout());
    }
}

#[test]
fn imports_procfile() {
    let home = TestHome::new();
    fs::write(home.path("Procfile"), "web: python3 -m http.server -b 127.0.0.1 $PORT\n").unwrap();
    home.run(["init"]).expect_code(0);
    home.up(&home.path("app.toml"));
    let app = home.instances(Some("web"))[0]["app"].as_str().unwrap().to_owned();
    assert_eq!(home.get(&format!("{app}.localhost"), "/Procfile").0, 200);
}

#[test]
fn overwrites_only_with_force() {
    let home = TestHome::new();
    fs::create_dir(home.path("web")).unwrap();
    fs::write(home.path("web/main.py"), "mine").unwrap();
    let refused = home.run(["init", "--example"]);
    refused.expect_code(4);
    refused.expect_stderr("web/main.py already exists");
    assert_eq!(fs::read_to_string(home.path("web/main.py")).unwrap(), "mine");
    assert!(!home.path("app.toml").exists() && !home.path("api").exists());
    home.run(["init", "--example", "--force"]).expect_code(0);
    home.run(["check"]).expect_code(0);
}

#[test]
fn image_only_project_fails_and_lists_images() {
    let home = TestHome::new();
    home.run(["init"]).expect_code(3);
    fs::write(home.path("compose.yaml"), "services:\n  wiki:\n    image: mediawiki\n").unwrap();
    let printed = home.run(["init", "--print"]);
    printed.expect_code(1);
    printed.expect_stderr("wiki: it runs the image mediawiki (compose.yaml:2)");
    assert!(printed.stdout().contains("# [service.wiki]") && !home.path("app.toml").exists());
}

#[test]
fn bash_completes_commands_and_their_options() {
    let home = TestHome::new();
    let completed = home.shell(
        r#"source <(synod completions bash)
        complete_() { COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1)); _synod synod "${@: -1}" "${@: -2:1}"; echo "${COMPREPLY[@]}"; }
        complete_ synod pro
        complete_ synod snapshot restore --initial-cluster-"#,
    );
    assert_eq!(completed.stdout(), "projection\n--initial-cluster-token\n");
}

#[test]
fn man_pages_list_options() {
    let home = TestHome::new();
    home.run(["man", "man1"]).expect_code(0);
    let page = fs::read_to_string(home.path("man1/synod-snapshot-restore.1")).unwrap();
    assert!(page.contains(r"\-\-initial\-cluster") && page.contains(r"\-\-data\-dir"), "{page}");
    assert!(!home.path("man1/synod-proxy.1").exists());
}
