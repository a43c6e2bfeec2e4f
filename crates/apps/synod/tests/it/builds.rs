//! Tests when builds run, and that they leave no processes behind.

use std::fs;
use std::time::Instant;

use crate::home::{TestHome, WAIT_TIMEOUT, kill};

/// Writes a manifest with one service that `command` builds in `src`.
fn manifest_with_build(home: &TestHome, command: &str) -> std::path::PathBuf {
    fs::create_dir_all(home.path("src")).expect("a directory");
    home.manifest(
        "built.toml",
        &format!(
            "app = \"built\"\n[service.a]\nrun = \"$TEST_SERVICE\"\nports = {{ http = \"auto\" }}\n\
             dir = \"src\"\nbuild = {command:?}\n"
        ),
    )
}

#[test]
fn rebuilds_only_after_input_change() {
    let home = TestHome::new();
    let manifest = manifest_with_build(&home, "echo built >> ../builds.txt");
    fs::write(home.path("src/input"), "one").expect("a file");
    let builds = || fs::read_to_string(home.path("builds.txt")).unwrap_or_default();
    home.up(&manifest);
    assert_eq!(builds(), "built\n");
    home.up(&manifest);
    assert_eq!(builds(), "built\n", "nothing changed, nothing is built");
    fs::write(home.path("src/input"), "another").expect("a file");
    home.up(&manifest);
    assert_eq!(builds(), "built\nbuilt\n");
}

#[test]
fn failed_build_starts_nothing() {
    let home = TestHome::new();
    let manifest = manifest_with_build(&home, "echo a hint; exit 3");
    let output = home.run(["up", manifest.to_str().expect("text"), "--detach"]);
    output.expect_code(1);
    output.expect_stderr("a hint");
    output.expect_stderr("exit status: 3");
    output.expect_stderr("SYN-0011");
    assert_eq!(home.instances(None).len(), 0);
}

#[test]
fn timeout_kills_build_process_group() {
    let home = TestHome::new();
    fs::create_dir_all(home.path("src")).expect("a directory");
    let manifest = home.manifest(
        "slow.toml",
        "app = \"slow\"\n[service.a]\nrun = \"true\"\ndir = \"src\"\n\
         build = { command = \"sleep 1000 & wait\", timeout = \"1s\" }\n",
    );
    let output = home.run(["up", manifest.to_str().expect("text"), "--detach"]);
    output.expect_code(1);
    output.expect_stderr("build.timeout");
    home.expect_nothing_running();
}

#[test]
fn interrupt_kills_build() {
    let home = TestHome::new();
    let manifest = manifest_with_build(&home, "echo started > ../started; sleep 1000");
    let mut up = home
        .command(["up", manifest.to_str().expect("text"), "--detach"])
        .spawn()
        .expect("run synod");
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !home.path("started").exists() {
        assert!(Instant::now() < deadline, "the build did not start");
        std::thread::yield_now();
    }
    kill(up.id(), "INT");
    assert_eq!(up.wait().expect("wait for exit").code(), Some(130));
    home.expect_nothing_running();
}

/// The first three builds simulate a user who edits `input` during the build. Each also writes an
/// output, `made`.
#[test]
fn rebuilds_after_edit_during_build() {
    let home = TestHome::new();
    let manifest = manifest_with_build(
        &home,
        "cat input >> ../builds.txt; head -c 1 /dev/zero >> made; \
         case $(cat input) in [123]) echo $(($(cat input) + 1)) > input;; esac",
    );
    fs::write(home.path("src/input"), "1\n").expect("a file");
    fs::write(home.path("src/made"), "").expect("a file");
    // The builds' own output must not trigger a fifth build.
    for built in ["1\n", "1\n2\n", "1\n2\n3\n", "1\n2\n3\n4\n", "1\n2\n3\n4\n"] {
        home.up(&manifest);
        assert_eq!(fs::read_to_string(home.path("builds.txt")).expect("read build log"), built);
    }
}

#[test]
fn service_and_daemon_files_are_not_inputs() {
    let home = TestHome::new();
    fs::write(home.path("db"), "echo x >> $SYNOD_DATA/file; exec sleep 1000\n").expect("a script");
    let manifest = home.manifest(
        "app.toml",
        "app = \"a\"\n[service.db]\nrun = \"sh db\"\ndata = \"data\"\n\
         [service.web]\nrun = \"sleep 1000\"\nbuild = \"echo x >> target/builds\"\n",
    );
    fs::create_dir(home.path("target")).expect("a directory");
    home.up(&manifest);
    home.run(["restart", "db"]).expect_code(0);
    home.up(&manifest);
    assert_eq!(fs::read_to_string(home.path("target/builds")).expect("read build log"), "x\n");
}

#[test]
fn ignores_background_children_and_retries_failed_build() {
    let home = TestHome::new();
    let command =
        "echo run >> ../builds.txt; sleep 1000 & echo $! > ../helper; test ! -e ../broken";
    let manifest = manifest_with_build(&home, command);
    let manifest = manifest.to_str().expect("text");
    let kill_helper = || {
        let pid = fs::read_to_string(home.path("helper")).expect("read helper pid");
        kill(pid.trim().parse().expect("a process id"), "KILL");
    };
    home.run(["up", manifest, "--detach"]).expect_code(0);
    kill_helper();
    fs::write(home.path("broken"), "").expect("a file");
    home.run(["up", manifest, "--detach", "--build"]).expect_code(1);
    kill_helper();
    home.run(["up", manifest, "--detach"]).expect_code(1);
    kill_helper();
    let builds = fs::read_to_string(home.path("builds.txt")).expect("read build log");
    assert_eq!(builds, "run\nrun\nrun\n");
}

/// Both programs are written to `bin`, which is not a well-known output directory.
#[test]
fn builds_in_same_directory_do_not_trigger_each_other() {
    let home = TestHome::new();
    fs::create_dir_all(home.path("src")).expect("a directory");
    let app = |tag: &str| {
        let service = |name: &str| {
            let make =
                format!("echo {name}{tag} >> ../builds.txt; mkdir -p bin; cp ../run bin/{name}");
            format!("[service.{name}]\nrun = \"bin/{name}\"\ndir = \"src\"\nbuild = {make:?}\n")
        };
        home.manifest("two.toml", &format!("app = \"two\"\n{}{}", service("a"), service("b")))
    };
    fs::write(home.path("run"), "#!/bin/sh\nexec sleep 1000\n").expect("a file");
    let executable = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    fs::set_permissions(home.path("run"), executable).expect("set permissions");
    let builds =
        || fs::read_to_string(home.path("builds.txt")).unwrap_or_default().replace('\n', " ");
    home.up(&app("1"));
    home.up(&app("1"));
    assert_eq!(builds(), "a1 b1 ");
    home.up(&app("2"));
    home.up(&app("1"));
    assert_eq!(builds(), "a1 b1 a2 b2 a1 b1 ");
    fs::remove_file(home.path("src/bin/b")).expect("remove program");
    home.up(&app("1"));
    assert!(home.path("src/bin/b").exists());
}

/// Uses a path longer than `PATH_MAX`, which not even root can list.
#[test]
fn skips_unlistable_directory() {
    let home = TestHome::new();
    let manifest = manifest_with_build(&home, "echo built >> ../builds.txt");
    let name = "d".repeat(250);
    home.shell(&format!("cd src; mkdir -p {}", format!("{name}/").repeat(20))).expect_code(0);
    home.up(&manifest);
    home.up(&manifest);
    assert_eq!(fs::read_to_string(home.path("builds.txt")).expect("read build log"), "built\n");
}

#[test]
fn data_file_change_does_not_restart() {
    let home = TestHome::new();
    let service = |name: &str, extra: &str| {
        let run = r#"["sh", "-c", "exec sleep 1000", "shop.db", "model.gguf"]"#;
        format!("[service.{name}]\nrun = {run}\n{extra}")
    };
    let (built, plain) = (service("built", "build = \"true\"\n"), service("plain", ""));
    let manifest = home.manifest("app.toml", &format!("app = \"data\"\n{built}{plain}"));
    let write = |rows: &str, model_size: u64| {
        fs::write(home.path("shop.db"), rows).expect("a file");
        let model = fs::File::create(home.path("model.gguf")).expect("a file");
        model.set_len(model_size).expect("extend sparse file");
    };
    write("one", 9 << 20);
    home.up(&manifest);
    write("one, two", 10 << 20);
    home.up(&manifest).expect_stderr("nothing to change");
}

/// Writes a manifest whose two services share one build. It writes to `target`, which is not
/// scanned for inputs.
fn manifest_with_shared_build(home: &TestHome, tag: &str) -> std::path::PathBuf {
    let command = format!(
        "echo {tag} >> ../builds.txt; mkdir -p target; for name in a b; do \
         (echo '#!/bin/sh'; echo exec sleep 1000) > target/new; chmod +x target/new; \
         mv target/new target/$name; done"
    );
    let service = |name: &str| {
        format!("[service.{name}]\nrun = \"target/{name}\"\ndir = \"src\"\nbuild = {command:?}\n")
    };
    fs::create_dir_all(home.path("src")).expect("a directory");
    home.manifest("app.toml", &format!("app = \"shared\"\n{}{}", service("a"), service("b")))
}

#[test]
fn rebuilds_after_reverting_command() {
    let home = TestHome::new();
    for tag in ["one", "two", "one"] {
        home.up(&manifest_with_shared_build(&home, tag));
    }
    let builds = fs::read_to_string(home.path("builds.txt")).expect("read build log");
    assert_eq!(builds, "one\ntwo\none\n");
}

#[test]
fn shared_build_reruns_if_program_is_missing() {
    let home = TestHome::new();
    let manifest = manifest_with_shared_build(&home, "one");
    home.up(&manifest);
    fs::remove_file(home.path("src/target/b")).expect("remove program");
    home.up(&manifest);
    assert!(home.path("src/target/b").exists());
}

/// A build that cleans up on SIGTERM, as `make` does. A second run exits immediately.
const BUILD_WITH_CLEANUP: &str = "test -e ../began && exit; trap 'echo tidying; touch ../tidied; exit 1' TERM; touch ../began; \
                    while :; do sleep 0.05; done 2>/dev/null";

fn start_build(home: &TestHome, manifest: &std::path::Path) -> std::process::Child {
    let up = home
        .command(["up", manifest.to_str().expect("text"), "--detach", "--quiet"])
        .spawn()
        .expect("run command");
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !home.path("began").exists() {
        assert!(Instant::now() < deadline, "the build did not start");
        std::thread::yield_now();
    }
    up
}

#[test]
fn interrupted_build_can_clean_up() {
    let home = TestHome::new();
    let mut up = start_build(&home, &manifest_with_build(&home, BUILD_WITH_CLEANUP));
    kill(up.id(), "INT");
    assert_eq!(up.wait().expect("wait for exit").code(), Some(130));
    assert!(home.path("tidied").exists());
}

#[test]
fn stops_orphaned_build_before_next_build() {
    let home = TestHome::new();
    // Overfill the pipe, so that the build blocks until `up` reads it. By then `up` has recorded
    // the build's pid.
    let command = format!(
        "test -e ../began || head -c 200000 /dev/zero; {}",
        BUILD_WITH_CLEANUP.replace("echo tidying; ", "")
    );
    let manifest = manifest_with_build(&home, &command);
    let mut up = start_build(&home, &manifest);
    kill(up.id(), "KILL");
    up.wait().expect("wait for exit");
    home.up(&manifest).expect_stderr("stopping a build that an earlier command left");
    assert!(home.path("tidied").exists());
}

#[test]
fn newly_touched_output_causes_one_extra_build() {
    let home = TestHome::new();
    let manifest =
        manifest_with_build(&home, "cat input >> ../builds.txt; grep -q old input || touch same");
    fs::write(home.path("src/same"), "").expect("a file");
    fs::write(home.path("src/input"), "old\n").expect("a file");
    home.up(&manifest);
    fs::write(home.path("src/input"), "newer\n").expect("a file");
    for _ in 0..3 {
        home.up(&manifest);
    }
    let builds = fs::read_to_string(home.path("builds.txt")).expect("read build log");
    assert_eq!(builds, "old\nnewer\nnewer\n");
}
