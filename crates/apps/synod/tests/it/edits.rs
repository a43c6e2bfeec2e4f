//! Tests that edited programs are restarted, both by `up` and on save.

use std::fs;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Instant;

use crate::home::{TestHome, WAIT_TIMEOUT, kill};

fn write(home: &TestHome, name: &str, text: &str) {
    let path = home.path(name);
    fs::create_dir_all(path.parent().expect("path has a parent")).expect("a directory");
    fs::write(path, text).expect("write file");
}

fn plan(home: &TestHome, manifest: &Path) -> String {
    let output = home.run(["up", manifest.to_str().expect("text"), "--plan"]);
    output.expect_code(0);
    output.stdout()
}

/// Like a database, `web` writes to a file that is named in its arguments.
const APP: &str = r#"
app = "edited"
[service.web]
run = ["sh", "web.sh", "web.db"]
dir = "web"
[service.migrate]
kind = "task"
run = "sh migrate.sh"
dir = "db"
"#;

#[test]
fn up_restarts_services_with_edited_files() {
    let home = TestHome::new();
    let manifest = home.manifest("app.toml", APP);
    write(&home, "web/web.sh", ". ./lib/part.sh\n");
    write(&home, "web/lib/part.sh", "echo one >> \"$1\"; exec sleep 1000\n");
    write(&home, "db/migrate.sh", "echo one >> ran\n");
    home.up(&manifest);
    let first = home.instance("web");
    write(&home, "db/other.sh", "");
    home.up(&manifest).expect_stderr("nothing to change");
    assert_eq!(home.instance("web"), first);

    write(&home, "web/lib/part.sh", "exec sleep 1000\n");
    assert_eq!(plan(&home, &manifest), "app edited:\n  restart service web: lib/part.sh changed\n");
    home.up(&manifest);
    home.wait_for("web", "the old instance to exit", |rows| rows.len() == 1);
    assert_ne!(home.instance("web"), first);
    let run_log = || fs::read_to_string(home.path("db/ran")).expect("the task ran");
    assert_eq!(run_log(), "one\n");

    write(&home, "db/migrate.sh", "echo two >> ran\n");
    home.up(&manifest).expect_stderr("restart service migrate: migrate.sh changed");
    assert_eq!(run_log(), "one\ntwo\n");
}

#[test]
fn plan_starts_nothing_and_up_skips_backoff() {
    let home = TestHome::new();
    let text = "app = \"late\"\n[service.a]\nrestart.backoff = \"1h\"\nhealth.ready = \"log:found\"\n\
                run = [\"sh\", \"-c\", \"echo >> ran; test -e there && echo found && exec sleep 1000\"]\n";
    let manifest = home.manifest("app.toml", text);
    let args = ["up", manifest.to_str().expect("text"), "--detach", "--wait", "1s"];
    home.run(args).expect_code(5);
    home.wait_for("a", "its failure", |rows| rows.iter().any(|row| row["failures"] == 1));
    home.run(["daemon", "stop"]).expect_code(0);
    let run_log = || fs::read_to_string(home.path("ran")).expect("read run log");
    write(&home, "there", "");
    assert!(plan(&home, &manifest).contains("restart service a: retrying after a failure"));
    home.expect_nothing_running();
    assert_eq!(run_log(), "\n");
    home.up(&manifest);
    assert_eq!(run_log(), "\n\n");
}

#[test]
fn reruns_tasks_after_data_loss() {
    let home = TestHome::new();
    let text = r#"
app = "anew"
[service.init]
kind = "task"
run = ["sh", "-c", "echo init >> ran; touch $SYNOD_DATA/there"]
data = "data"
[service.db]
run = ["sh", "-c", "echo db >> ran; touch $SYNOD_DATA/used; exec sleep 1000"]
data = "data"
needs = ["init"]
[service.migrate]
kind = "task"
run = ["sh", "-c", "echo migrate >> ran"]
needs = ["db"]
[service.other]
kind = "task"
run = ["sh", "-c", "echo other >> ran"]
"#;
    let manifest = home.manifest("app.toml", text);
    home.up(&manifest);
    home.run(["stop", "db"]).expect_code(0);
    fs::remove_dir_all(home.path("data")).expect("remove data dir");
    assert!(plan(&home, &manifest).contains("restart service migrate: the data of db is gone"));
    let run_log = || {
        let run_log = fs::read_to_string(home.path("ran")).expect("read run log");
        fs::remove_file(home.path("ran")).expect("remove run log");
        run_log.lines().filter(|line| *line != "other").map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(run_log(), ["init", "db", "migrate"]);
    home.up(&manifest);
    assert_eq!(run_log(), ["init", "db", "migrate"], "`up` initializes the empty directory");
    home.run(["stop", "db"]).expect_code(0);
    fs::remove_dir_all(home.path("data")).expect("remove data dir");
    home.run(["restart", "db"]).expect_code(0);
    home.wait_for("migrate", "the task to finish", |rows| {
        rows.iter().all(|row| row["state"] == "done")
    });
    assert_eq!(run_log(), ["init", "db", "migrate"], "`restart` initializes it too");
}

/// Spawns a foreground `up` that writes its stderr to a file.
pub(crate) fn spawn_up(home: &TestHome, args: &[&str]) -> Child {
    let stderr = fs::File::create(home.path("up.log")).expect("a file");
    let mut command = home.command(["up"].iter().chain(args));
    command.stdout(Stdio::null()).stderr(stderr).spawn().expect("run synod")
}

pub(crate) fn wait_for_stderr(home: &TestHome, needle: &str, times: usize) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let stderr = fs::read_to_string(home.path("up.log")).unwrap_or_default();
        if stderr.matches(needle).count() >= times {
            return;
        }
        assert!(Instant::now() < deadline, "{needle:?} was not printed {times} times:\n{stderr}");
        std::thread::yield_now();
    }
}

#[test]
fn watch_applies_edits_and_survives_broken_ones() {
    let home = TestHome::new();
    let text = "app = \"saved\"\n[service.web]\nrun = \"target/web\"\n\
                build = \"sh -n web.sh && cp web.sh target/web && chmod +x target/web\"\n";
    let manifest = home.manifest("app.toml", text);
    write(&home, "target/none", "");
    write(&home, "web.sh", "#!/bin/sh\nexec sleep 1000\n");
    let mut up = spawn_up(&home, &["--watch"]);
    wait_for_stderr(&home, "saved is ready", 1);
    let first = home.instance("web");

    // Save like an editor: write a new file and rename it.
    write(&home, ".web.sh.new", "#!/bin/sh\nexec sleep 1001\n");
    fs::rename(home.path(".web.sh.new"), home.path("web.sh")).expect("rename file");
    wait_for_stderr(&home, "saved is ready", 2);
    home.wait_for("web", "the old instance to exit", |rows| rows.len() == 1);
    let second = home.instance("web");
    assert_ne!(second, first);

    write(&home, "web.sh", "#!/bin/sh\nif\n");
    wait_for_stderr(&home, "the app keeps running unchanged", 1);
    write(&home, "app.toml", "app = \n");
    wait_for_stderr(&home, "the app keeps running unchanged", 2);
    assert_eq!(home.instance("web"), second);

    // Simulate switching to a branch without the manifest and the script.
    fs::remove_file(&manifest).expect("remove file");
    fs::remove_file(home.path("web.sh")).expect("remove file");
    wait_for_stderr(&home, "app.toml is gone", 1);
    write(&home, "other.sh", "");
    home.run(["restart", "web"]).expect_code(0);
    let second = home.instance("web");

    write(&home, "web.sh", "#!/bin/sh\nexec sleep 1002\n");
    fs::write(&manifest, text).expect("write file");
    wait_for_stderr(&home, "saved is ready", 3);
    home.wait_for("web", "a new instance", |rows| rows.len() == 1 && rows[0]["id"] != *second.0);
    let stderr = fs::read_to_string(home.path("up.log")).expect("read stderr");
    assert_eq!(stderr.matches("app.toml is gone").count(), 1, "{stderr}");
    kill(up.id(), "INT");
    assert_eq!(up.wait().expect("wait for exit").code(), Some(130));
    home.expect_nothing_running();
}

#[test]
fn only_watched_paths_restart_without_flag() {
    let home = TestHome::new();
    let service = |name: &str, extra: &str| {
        format!("[service.{name}]\nrun = \"sh {name}.sh\"\ndir = \"{name}\"\n{extra}\n")
    };
    let text = format!("app = \"some\"\n{}{}", service("a", "watch = \"conf\""), service("b", ""));
    home.manifest("app.toml", &text);
    for name in ["a", "b"] {
        write(&home, &format!("{name}/{name}.sh"), "exec sleep 1000\n");
    }
    write(&home, "a/conf/x.yaml", "one");
    let mut up = spawn_up(&home, &[]);
    wait_for_stderr(&home, "some is ready", 1);
    let b = home.instance("b");
    write(&home, "b/b.sh", "exec sleep 1001\n");
    write(&home, "a/conf/x.yaml", "two");
    wait_for_stderr(&home, "restart service a: conf/x.yaml changed", 1);
    wait_for_stderr(&home, "some is ready", 2);
    assert_eq!(home.instance("b"), b);

    // A stopped service stays stopped, because the user may be running it in a debugger.
    home.run(["stop", "b"]).expect_code(0);
    assert_eq!(home.run(["ps", "b"]).stdout(), "some/b is stopped; `synod up` starts it\n");
    write(&home, "a/conf/x.yaml", "three");
    wait_for_stderr(&home, "restart service a: conf/x.yaml changed", 2);
    wait_for_stderr(&home, "some is ready", 3);
    home.run(["restart"]).expect_code(0);
    assert!(home.instances(Some("b")).is_empty());
    kill(up.id(), "INT");
    assert_eq!(up.wait().expect("wait for exit").code(), Some(130));
}

#[test]
fn applies_manifest_saved_during_first_build() {
    let home = TestHome::new();
    let first = "app = \"soon\"\n[service.a]\nrun = \"sleep 1000\"\ndir = \"a\"\n\
                 build = \"cp ../next.toml ../app.toml\"\n";
    home.manifest("app.toml", first);
    write(&home, "a/main.c", "");
    write(&home, "next.toml", &format!("{first}[service.b]\nrun = \"sleep 1000\"\n"));
    let mut up = spawn_up(&home, &["--watch"]);
    wait_for_stderr(&home, "create service b", 1);
    kill(up.id(), "INT");
    assert_eq!(up.wait().expect("wait for exit").code(), Some(130));
}

/// `web` writes next to its sources at each start, and each build restarts it.
#[test]
fn detects_rebuild_loop() {
    let home = TestHome::new();
    write(&home, ".gitignore", "cache\n");
    write(&home, "cache/a", "");
    write(&home, "target/none", "");
    write(&home, "web.sh", "#!/bin/sh\necho >> cache/a; echo >> visits.csv\nexec sleep 1000\n");
    let build = "cat web.sh > target/web; date +'# %N' >> target/web; chmod +x target/web";
    let text = format!("app = \"loop\"\n[service.web]\nrun = \"target/web\"\nbuild = {build:?}\n");
    home.manifest("app.toml", &text);
    let mut up = spawn_up(&home, &["--watch"]);
    wait_for_stderr(&home, "visits.csv keeps changing", 1);
    let stderr = fs::read_to_string(home.path("up.log")).expect("read stderr");
    assert!(stderr.matches("building web").count() <= 3, "{stderr}");
    assert!(!stderr.contains("cache/a"), "{stderr}");
    kill(up.id(), "INT");
    assert_eq!(up.wait().expect("wait for exit").code(), Some(130));
}

#[test]
fn foreground_up_survives_daemon_restart() {
    let home = TestHome::new();
    let text = "app = \"on\"\n[service.a]\nrun = [\"sh\", \"-c\", \"trap 'echo bye; exit 0' TERM; \
                echo hello; while :; do sleep 0.05; done\"]\n";
    home.manifest("app.toml", text);
    let mut up = spawn_up(&home, &["--logs"]);
    wait_for_stderr(&home, "on is ready", 1);
    wait_for_stderr(&home, "hello", 1);
    home.run(["daemon", "restart"]).expect_code(0);
    wait_for_stderr(&home, "has adopted on", 1);
    home.run(["restart", "a"]).expect_code(0);
    wait_for_stderr(&home, "hello", 2);

    kill(home.daemon_pid(), "KILL");
    wait_for_stderr(&home, "on keeps running", 2);
    kill(up.id(), "INT");
    assert_eq!(up.wait().expect("wait for exit").code(), Some(130));
    let stderr = fs::read_to_string(home.path("up.log")).expect("read stderr");
    assert_eq!(
        (stderr.matches("hello").count(), stderr.matches("bye").count()),
        (2, 2),
        "{stderr}"
    );
    home.expect_nothing_running();
}

#[test]
fn up_tracks_sources_across_restarts() {
    let home = TestHome::new();
    let text = "app = \"once\"\n[service.web]\nrun = \"sh web.sh\"\n\
                [service.tool]\nrun = \"./tool\"\nbuild = \"true\"\n";
    let manifest = home.manifest("app.toml", text);
    write(&home, "web.sh", "exec sleep 1000\n");
    write(&home, "tool", "#!/bin/sh\nexec sleep 1000\n");
    let executable = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    fs::set_permissions(home.path("tool"), executable).expect("set permissions");
    home.up(&manifest);
    write(&home, "web.sh", "exec sleep 1001\n");
    write(&home, "tool", "#!/bin/sh\nexec sleep 1001\n");
    home.run(["restart"]).expect_code(0);
    home.up(&manifest).expect_stderr("nothing to change");
    write(&home, "web.sh", "exec sleep 1002\n");
    home.up(&manifest).expect_stderr("restart service web: web.sh changed");

    // Switch to a branch with another script and no manifest, restart, and switch back.
    fs::remove_file(&manifest).expect("remove file");
    write(&home, "web.sh", "exec sleep 1004\n");
    home.run(["restart", "web"]).expect_code(0);
    write(&home, "web.sh", "exec sleep 1002\n");
    fs::write(&manifest, text).expect("write file");
    home.up(&manifest).expect_stderr("restart service web: web.sh changed");

    // A crash restarts the service from the edited file, which is then reverted to the recorded
    // contents.
    write(&home, "web.sh", "exec sleep 1003\n");
    crash(&home);
    write(&home, "web.sh", "exec sleep 1002\n");
    assert!(plan(&home, &manifest).contains("restart service web: web.sh was written"));
    home.up(&manifest).expect_stderr("restart service web: web.sh was written");
    home.up(&manifest).expect_stderr("nothing to change");

    // A crash restarts the service from the applied contents, so a later edit and revert changes
    // nothing.
    crash(&home);
    write(&home, "web.sh", "exec sleep 1003\n");
    write(&home, "web.sh", "exec sleep 1002\n");
    home.up(&manifest).expect_stderr("nothing to change");
}

/// Kills the instance of `web`, and waits for the next one.
fn crash(home: &TestHome) {
    let (id, pid) = home.instance("web");
    kill(pid, "KILL");
    home.wait_for("web", "a new instance", |rows| {
        rows.len() == 1 && rows[0]["id"] != *id && rows[0]["state"] == "ready"
    });
}
