//! Tests how `up`, `check`, `test` and `rehearse` read configurations and secrets.

use std::fs;

use crate::edits::{spawn_up, wait_for_stderr};
use crate::home::{CliOutput, TestHome, kill};

#[track_caller]
fn run(home: &TestHome, code: i32, script: &str) -> CliOutput {
    let output = home.shell(script);
    output.expect_code(code);
    output
}

#[test]
fn check_reports_file_line_and_key() {
    let home = &TestHome::new();
    let manifest = r#"app = "shop"
        config.shop = { file = "shop.yaml", schema = "schema.json", profiles.prod = "prod.yaml" }
        service.api.run = "api ${config.shop.limit}""#;
    home.manifest("app.toml", manifest);
    let valid = r#"printf '\xef\xbb\xbflimit: 1\r\n' > shop.yaml; echo 'limit: 2' > prod.yaml
        echo '{"properties": {"limit": {"type": "integer"}}}' > schema.json"#;
    run(home, 0, &format!("{valid}; synod check")).expect_stderr("1 configuration");
    for (edit, expected) in [
        (r"printf 'a: 1\nlimit: x' > prod.yaml", "prod.yaml:2: limit: "),
        ("echo '{' > schema.json", "schema.json:"),
        ("echo 'limt: 1' | tee shop.yaml > prod.yaml", "service.api: config.shop: the key `limit`"),
        (r"printf 'a: \xfc' > shop.yaml", "shop.yaml:1:4: the byte 0xFC"),
        ("seq 100000 > shop.yaml", "exceeds the limit of 256KiB"),
        ("rm prod.yaml", "config.shop.profiles.prod: cannot read prod.yaml"),
        ("rm shop.yaml; mkfifo shop.yaml", "not a regular file"),
    ] {
        let script = format!("{valid}; {edit}; synod check --profile prod");
        run(home, 2, &script).expect_stderr(expected);
    }
}

#[test]
fn variable_of_secret_reaches_only_its_service() {
    let home = &TestHome::new();
    let manifest = r#"app = "shop"
        secret.db.env = "DB"
        [service.api]
        kind = "task"
        run = "sh -c 'echo $PASSWORD > api.out'"
        env.PASSWORD = "${secret.db}"
        [service.other]
        kind = "task"
        run = "sh -c 'env > other.out'"
        build = "env > build.out"
        env_file = ".env""#;
    home.manifest("app.toml", manifest);
    run(home, 0, "echo DB=hunter2-file > .env; export DB=hunter2-shell; synod up -d");
    assert_eq!(run(home, 0, "cat api.out").stdout(), "hunter2-shell\n");
    run(home, 0, "DB=hunter2-shell synod daemon restart");
    let (pid, data_dir) = (home.daemon_pid(), home.data_dir());
    let places = format!("other.out build.out /proc/{pid}/environ {}", data_dir.display());
    let search = format!("grep -rl hunter2 --exclude=environment.json {places}");
    assert_eq!(home.shell(&search).stdout(), "");

    assert_eq!(run(home, 0, "synod up -dq; cat api.out").stdout(), "hunter2-file\n");
    let kept = run(home, 0, "synod down; rm api.out; : > .env; synod up -dq; synod up -d");
    kept.expect_stderr("DB is not set, so the stored value stays");
    assert_eq!(run(home, 0, "cat api.out").stdout(), "hunter2-file\n");
}

/// Copies its file to `loaded.out` when it is asked to reload, and rejects the content `bad`.
const SERVER: &str = r#"import http.server, os, pathlib
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        text = pathlib.Path(os.environ["SYNOD_FILES"], "etc/motd").read_text()
        pathlib.Path("loaded.out").write_text(text)
        self.send_response(500 if "bad" in text else 204)
        self.end_headers()
http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"#;

#[test]
fn up_waits_for_reload_and_applies_saved_file() {
    let home = &TestHome::new();
    let manifest = r#"app = "shop"
        config.motd.file = "api/motd.py"
        [service.api]
        run = "python3 api.py"
        dir = "api"
        build = "true"
        ports.http = "auto"
        files."etc/motd" = "config.motd"
        reload = "http:/reload""#;
    home.manifest("app.toml", manifest);
    let plan = run(home, 0, "mkdir api; echo one > api/motd.py; synod up --plan").stdout();
    assert!(plan.contains("create config motd"), "{plan}");
    fs::write(home.path("api/api.py"), SERVER).expect("write file");
    run(home, 0, "synod up -d");
    let first = home.instance("api");

    let plan = run(home, 0, "echo two > api/motd.py; synod up --plan").stdout();
    assert!(plan.contains("-one\n    +two") && !plan.contains("build api"), "{plan}");
    assert_eq!(run(home, 0, "synod up -dq -m greet; cat api/loaded.out").stdout(), "two\n");
    assert!(run(home, 0, "synod config history motd").stdout().contains("greet"));
    run(home, 1, "echo bad > api/motd.py; synod up -d").expect_stderr("shop failed to reload");

    let mut up = spawn_up(home, &[]);
    wait_for_stderr(home, "shop failed to reload", 1);
    run(home, 0, "echo three > new; mv new api/motd.py");
    wait_for_stderr(home, "shop is ready", 1);
    assert_eq!(run(home, 0, "cat api/loaded.out").stdout(), "three\n");
    assert_eq!(home.instance("api"), first);
    kill(up.id(), "INT");
    assert_eq!(up.wait().expect("wait for exit").code(), Some(130));

    let offline = run(home, 0, "echo four > api/motd.py; synod up --plan").stdout();
    assert!(offline.contains("-three\n    +four"), "{offline}");
    home.expect_nothing_running();
}

#[test]
fn test_and_rehearsal_get_their_own_values() {
    let home = &TestHome::new();
    let manifest = r#"app = "shop"
        config.shop.value = { limit = 5, db.host = "db.invalid" }
        secret.key.env = "KEY"
        [service.api]
        run = ["sh", "-c", 'test "$LIMIT" = 5 && test -s $SYNOD_FILES/key && exec python3 -m http.server -b 127.0.0.1 $PORT']
        ports.http = "auto"
        env.LIMIT = "${config.shop.limit}"
        files.key = "secret.key"
        [profile]
        remote.secret.key.generate = "16B"
        local = { secret.key.generate = "16B", config.shop.value.db.host = "" }"#;
    home.manifest("app.toml", manifest);
    run(home, 2, "synod test -- true").expect_stderr("has no value");
    home.expect_nothing_running();
    run(home, 0, "KEY=k synod test -- true");
    run(home, 2, "KEY=k synod rehearse -- true").expect_stderr("secret.key.generate");
    run(home, 6, "synod rehearse --profile remote -- true")
        .expect_stderr("--allow config.shop.db.host");
    let load = "import os, urllib.request as r\nfor _ in range(20): r.urlopen(os.environ['API_URL']).read()";
    run(
        home,
        0,
        &format!("synod rehearse --profile local --faults delay --seed 1 -- python3 -c \"{load}\""),
    );
    home.expect_nothing_running();
}
