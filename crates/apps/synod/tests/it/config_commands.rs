//! Tests `synod config`, profiles and `from`.

use std::fs;

use serde_json::Value;

use crate::home::{CliOutput, TestHome};

const BASE: &str = "# Prices\nlimit: 10 # per order\nrate: 1.10\nname: base\n";
const SCHEMA: &str = r#"{"properties": {"limit": {"type": "integer"}, "rate": {"maximum": 5}}}"#;
const SHOP: &str = r#"app = "shop"
[config.shop]
file = "shop.yaml"
schema = "schema.json"
profiles.prod = "prod.yaml"
"#;

/// Returns a service that writes the value of `key` to `NAME.out`, and fails if it is 13.
fn service(name: &str, key: &str) -> String {
    format!(
        r#"[service.{name}]
run = ["sh", "-c", 'test $VALUE != 13 && printf %s $VALUE > $SYNOD_SERVICE.out && exec $TEST_SERVICE']
ports.http = "auto"
env.VALUE = "${{config.{key}}}"
"#
    )
}

fn shop() -> TestHome {
    let home = TestHome::new();
    for (name, text) in [("shop.yaml", BASE), ("prod.yaml", "limit: 99\n"), ("schema.json", SCHEMA)]
    {
        fs::write(home.path(name), text).expect("write file");
    }
    home.manifest("app.toml", &(SHOP.to_owned() + &service("api", "shop.limit")));
    home
}

#[track_caller]
fn run(home: &TestHome, code: i32, script: &str) -> CliOutput {
    let output = home.shell(&format!("export USER=tester TMPDIR=$PWD VISUAL=; {script}"));
    output.expect_code(code);
    output
}

#[track_caller]
fn stdout(home: &TestHome, script: &str) -> String {
    run(home, 0, script).stdout()
}

#[test]
fn changes_are_checked_versioned_and_undone() {
    let home = &shop();
    run(home, 0, "synod up --detach");
    assert_eq!(stdout(home, "synod config get shop.rate"), "1.10\n");
    assert_eq!(
        stdout(home, "synod config set shop.limit 20 -m sale --if-version 1; cat api.out"),
        "20"
    );
    run(home, 0, "synod up --detach");
    assert_eq!(stdout(home, "synod config get shop"), BASE.replace(" 10", " 20"));
    assert_eq!(stdout(home, "synod config get shop --version 1"), BASE);
    assert!(stdout(home, "synod config diff shop").contains("-limit: 10 # per order\n+limit: 20"));

    for (code, script, expected) in [
        (2, "synod config set shop.limit many", "line 2: limit: want integer"),
        (2, "printf 'limit: x\nrate: 6' | synod config set shop --file -", "line 2: rate"),
        (2, "echo 'rate: 1' | synod config set shop --file -", "api"),
        (2, "synod config set shop shop.yaml", "`shop --file FILE`"),
        (2, "synod config set shop limit=5", "`shop.KEY VALUE`"),
        (2, "true | synod config set shop --file -", "is empty"),
        (2, "yes | synod config set shop --file -", "limit of 256"),
        (2, "synod config set shop. 1", "NAME.KEY"),
        (3, "synod config get shop.limt", "did you mean \"limit\""),
        (3, "synod config set other 1", "other"),
        (3, "synod config rollback shop 9", "9"),
        (4, "synod config set shop.limit 1 --if-version 1", "version 2"),
        (4, "synod config set shop --file shop.yaml --if-version 1", "version 2"),
        (4, "synod config rollback shop --if-version 1", "version 2"),
    ] {
        run(home, code, script).expect_stderr(expected);
    }
    let history: Value =
        stdout(home, "synod config history shop --output json").parse().expect("JSON");
    let newest = &history["versions"][0];
    assert!(
        newest["version"] == 2 && newest["author"] == "tester" && newest["message"] == "sale",
        "{history}"
    );

    // Neither a broken change, its rollback nor an unused key replaces the working instance.
    let instance = home.instance("api");
    let undo = "synod config rollback shop 2 --app shop";
    run(home, 1, "synod config set shop.limit 13").expect_stderr(undo);
    run(home, 0, undo).expect_stderr("version 4");
    run(home, 0, "for key in a b c d; do synod config set shop.new.$key 1 & done; wait");
    assert_eq!(stdout(home, "synod config get shop.new").matches(":1").count(), 4);
    assert_eq!(home.instance("api"), instance);

    run(home, 0, "synod down --all; synod config rollback shop 1");
    assert_eq!(stdout(home, "synod config get shop"), BASE);
    home.expect_nothing_running();
}

#[test]
fn likely_mistakes_are_reported() {
    let home = &shop();
    let manifest = format!("{SHOP}[config.text]\nvalue = 'a'\n{}", service("api", "text"));
    home.manifest("app.toml", &manifest);
    run(home, 0, "USER= LOGNAME= synod up --detach");
    assert!(stdout(home, "synod config history shop").contains(stdout(home, "id -un").trim()));
    run(home, 2, "synod config set text shop.yaml").expect_stderr("add `--file`");
    run(home, 0, "synod config set shop.rate 1,20").expect_stderr("is now a string");
    home.manifest("app.toml", &(manifest + "env.FILE = '${SYNOD_FILES}/a'"));
    run(home, 2, "synod check").expect_stderr("did you mean ${instance.files}");
}

#[test]
fn a_reference_gives_the_path_of_a_file() {
    let home = &TestHome::new();
    let manifest = "app = 'a'\n[secret.key]\n[service.copy]\nkind = 'task'\n\
                    run = 'cp ${instance.files}/key copied'\n";
    home.manifest("app.toml", manifest);
    run(home, 2, "synod check").expect_stderr("has no files");
    home.manifest("app.toml", &format!("{manifest}files.key = 'secret.key'"));
    run(home, 2, "synod up --detach").expect_stderr("has no value");
    home.expect_nothing_running();
    run(home, 0, "echo x | synod secret set key; synod up --detach").expect_stderr("release 1");
    assert_eq!(stdout(home, "cat copied"), "x");
}

#[test]
fn edit_keeps_text_that_it_cannot_store() {
    let home = &shop();
    run(home, 0, "synod up --detach");
    let edit = |code, script: &str| {
        fs::write(home.path("editor"), script).expect("write editor");
        run(home, code, "EDITOR='sh editor' synod config edit shop")
    };
    edit(0, "").expect_stderr("unchanged");
    edit(0, "sed -i s/base/edited/ $1").expect_stderr("version 2");
    for (code, script) in
        [(1, "exit 1"), (2, "echo 'limit: 1' >> $1"), (4, "synod config set shop.rate 2")]
    {
        edit(code, &format!("echo '# mine' >> $1; {script}")).expect_stderr("your text is kept in");
    }
    assert_eq!(stdout(home, "grep -hc mine synod-*-shop.yaml"), "1\n1\n1\n");
    assert_eq!(
        stdout(home, "synod config get shop"),
        BASE.replace("base", "edited").replace("1.10", "2")
    );
}

#[test]
fn profiles_reach_apps_that_share_the_configuration() {
    let home = &shop();
    run(home, 0, "synod up --detach --profile prod");
    let mail = "app = \"mail\"\n[config.prices]\nfrom = \"shop/shop\"\n".to_owned();
    home.up(&home.manifest("mail.toml", &(mail + &service("sender", "prices.limit"))));
    assert!(stdout(home, "synod config ls --app mail").contains("shop/shop"));
    assert_eq!(
        stdout(home, "synod config get prices --app mail"),
        "limit: 99\nrate: 1.10\nname: base\n"
    );
    assert_eq!(stdout(home, "synod config get shop --layer"), BASE);

    run(home, 0, "synod config set shop.limit 11").expect_stderr("profile prod overrides `limit`");
    assert_eq!(stdout(home, "paste api.out sender.out"), "99\t99\n");
    run(home, 0, "synod config set shop.limit 50 --profile prod");
    assert_eq!(stdout(home, "paste api.out sender.out"), "50\t50\n");
    run(home, 2, "synod config set shop.rate 6 --profile prod")
        .expect_stderr("profile prod: line 2: rate");
    run(home, 2, "synod config set prices.limit 1 --app mail").expect_stderr("--app shop");

    run(home, 0, "synod up --detach");
    assert_eq!(stdout(home, "cat api.out"), "11");
    assert_eq!(stdout(home, "synod config get shop.limit --profile prod"), "50\n");
}
