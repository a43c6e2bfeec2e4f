//! Builds: once, before anything starts, and never left behind.

use std::fs;
use std::time::Instant;

use crate::home::{Home, PATIENCE, kill};

/// An app whose one service is built by `command` in `src`.
fn built_by(home: &Home, command: &str) -> std::path::PathBuf {
    fs::create_dir_all(home.path("src")).expect("a directory");
    home.manifest(
        "built.toml",
        &format!(
            "app = \"built\"\n[service.a]\nrun = \"$OBEDIENT\"\nports = {{ http = \"auto\" }}\n\
             dir = \"src\"\nbuild = {command:?}\n"
        ),
    )
}

#[test]
fn a_build_runs_once_until_an_input_changes() {
    let home = Home::new();
    let manifest = built_by(&home, "echo built >> ../builds.txt");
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
fn a_failing_build_is_shown_and_starts_nothing() {
    let home = Home::new();
    let manifest = built_by(&home, "echo a hint; exit 3");
    let ran = home.run(["up", manifest.to_str().expect("text"), "--detach"]);
    ran.expect_code(1);
    ran.expect_stderr("a hint");
    ran.expect_stderr("exit status: 3");
    ran.expect_stderr("SYN-0011");
    assert_eq!(home.instances(None).len(), 0);
}

#[test]
fn a_build_that_takes_too_long_is_killed_whole() {
    let home = Home::new();
    fs::create_dir_all(home.path("src")).expect("a directory");
    let manifest = home.manifest(
        "slow.toml",
        "app = \"slow\"\n[service.a]\nrun = \"true\"\ndir = \"src\"\n\
         build = { command = \"sleep 1000 & wait\", timeout = \"1s\" }\n",
    );
    let ran = home.run(["up", manifest.to_str().expect("text"), "--detach"]);
    ran.expect_code(1);
    ran.expect_stderr("build.timeout");
    home.expect_nothing_running();
}

#[test]
fn an_interrupted_build_is_killed_and_changes_nothing() {
    let home = Home::new();
    let manifest = built_by(&home, "echo started > ../started; sleep 1000");
    let mut up = home
        .command(["up", manifest.to_str().expect("text"), "--detach"])
        .spawn()
        .expect("the binary runs");
    let give_up = Instant::now() + PATIENCE;
    while !home.path("started").exists() {
        assert!(Instant::now() < give_up, "the build did not start");
        std::thread::yield_now();
    }
    kill(up.id(), "INT");
    assert_eq!(up.wait().expect("it ends").code(), Some(130));
    home.expect_nothing_running();
}

/// The first three builds play somebody who saves a file meanwhile. Each writes one of its own, too.
#[test]
fn what_is_saved_while_a_build_runs_is_built_by_the_next_up() {
    let home = Home::new();
    let manifest = built_by(
        &home,
        "cat input >> ../builds.txt; head -c 1 /dev/zero >> made; \
         case $(cat input) in [123]) echo $(($(cat input) + 1)) > input;; esac",
    );
    fs::write(home.path("src/input"), "1\n").expect("a file");
    fs::write(home.path("src/made"), "").expect("a file");
    // What builds write is no reason for a fifth.
    for built in ["1\n", "1\n2\n", "1\n2\n3\n", "1\n2\n3\n4\n", "1\n2\n3\n4\n"] {
        home.up(&manifest);
        assert_eq!(fs::read_to_string(home.path("builds.txt")).expect("it was built"), built);
    }
}

#[test]
fn what_services_and_the_daemon_write_is_no_input() {
    let home = Home::new();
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
    assert_eq!(fs::read_to_string(home.path("target/builds")).expect("it was built"), "x\n");
}

#[test]
fn a_build_is_over_when_its_command_ends_and_a_failed_one_is_not_forgotten() {
    let home = Home::new();
    let command =
        "echo run >> ../builds.txt; sleep 1000 & echo $! > ../helper; test ! -e ../broken";
    let manifest = built_by(&home, command);
    let manifest = manifest.to_str().expect("text");
    let helper = || {
        let pid = fs::read_to_string(home.path("helper")).expect("it was started");
        kill(pid.trim().parse().expect("a process id"), "KILL");
    };
    home.run(["up", manifest, "--detach"]).expect_code(0);
    helper();
    fs::write(home.path("broken"), "").expect("a file");
    home.run(["up", manifest, "--detach", "--build"]).expect_code(1);
    helper();
    home.run(["up", manifest, "--detach"]).expect_code(1);
    helper();
    let builds = fs::read_to_string(home.path("builds.txt")).expect("it was built");
    assert_eq!(builds, "run\nrun\nrun\n");
}

/// Both programs are in one directory, which is no output by its name.
#[test]
fn builds_of_one_directory_run_once_each_and_again_after_another_command() {
    let home = Home::new();
    fs::create_dir_all(home.path("src")).expect("a directory");
    let app = |mark: &str| {
        let service = |name: &str| {
            let make =
                format!("echo {name}{mark} >> ../builds.txt; mkdir -p bin; cp ../run bin/{name}");
            format!("[service.{name}]\nrun = \"bin/{name}\"\ndir = \"src\"\nbuild = {make:?}\n")
        };
        home.manifest("two.toml", &format!("app = \"two\"\n{}{}", service("a"), service("b")))
    };
    fs::write(home.path("run"), "#!/bin/sh\nexec sleep 1000\n").expect("a file");
    let executable = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    fs::set_permissions(home.path("run"), executable).expect("its mode is set");
    let builds =
        || fs::read_to_string(home.path("builds.txt")).unwrap_or_default().replace('\n', " ");
    home.up(&app("1"));
    home.up(&app("1"));
    assert_eq!(builds(), "a1 b1 ");
    home.up(&app("2"));
    home.up(&app("1"));
    assert_eq!(builds(), "a1 b1 a2 b2 a1 b1 ");
    fs::remove_file(home.path("src/bin/b")).expect("it was made");
    home.up(&app("1"));
    assert!(home.path("src/bin/b").exists());
}

/// Not even root can list a directory whose path is longer than the system takes.
#[test]
fn a_directory_that_cannot_be_listed_is_passed_over() {
    let home = Home::new();
    let manifest = built_by(&home, "echo built >> ../builds.txt");
    let name = "d".repeat(250);
    home.shell(&format!("cd src; mkdir -p {}", format!("{name}/").repeat(20))).expect_code(0);
    home.up(&manifest);
    home.up(&manifest);
    assert_eq!(fs::read_to_string(home.path("builds.txt")).expect("it was built"), "built\n");
}

#[test]
fn data_that_run_names_restarts_nothing_when_it_changes() {
    let home = Home::new();
    let service = |name: &str, more: &str| {
        let run = r#"["sh", "-c", "exec sleep 1000", "shop.db", "model.gguf"]"#;
        format!("[service.{name}]\nrun = {run}\n{more}")
    };
    let (built, plain) = (service("built", "build = \"true\"\n"), service("plain", ""));
    let manifest = home.manifest("app.toml", &format!("app = \"data\"\n{built}{plain}"));
    let write = |rows: &str, model_size: u64| {
        fs::write(home.path("shop.db"), rows).expect("a file");
        let model = fs::File::create(home.path("model.gguf")).expect("a file");
        model.set_len(model_size).expect("it has holes");
    };
    write("one", 9 << 20);
    home.up(&manifest);
    write("one, two", 10 << 20);
    home.up(&manifest).expect_stderr("nothing to change");
}

/// Services that share one build, which makes their programs where no input is looked for.
fn sharing_a_build(home: &Home, mark: &str) -> std::path::PathBuf {
    let command = format!(
        "echo {mark} >> ../builds.txt; mkdir -p target; for name in a b; do \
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
fn going_back_to_an_earlier_command_builds_again() {
    let home = Home::new();
    for mark in ["one", "two", "one"] {
        home.up(&sharing_a_build(&home, mark));
    }
    let builds = fs::read_to_string(home.path("builds.txt")).expect("it was built");
    assert_eq!(builds, "one\ntwo\none\n");
}

#[test]
fn a_shared_build_runs_again_when_any_of_its_programs_is_missing() {
    let home = Home::new();
    let manifest = sharing_a_build(&home, "one");
    home.up(&manifest);
    fs::remove_file(home.path("src/target/b")).expect("it was made");
    home.up(&manifest);
    assert!(home.path("src/target/b").exists());
}

/// As `make` does, it deletes its half-written output when it is asked to end. A second run ends at once.
const TIDY: &str = "test -e ../began && exit; trap 'echo tidying; touch ../tidied; exit 1' TERM; touch ../began; \
                    while :; do sleep 0.05; done 2>/dev/null";

fn begun(home: &Home, manifest: &std::path::Path) -> std::process::Child {
    let up = home
        .command(["up", manifest.to_str().expect("text"), "--detach", "--quiet"])
        .spawn()
        .expect("it runs");
    let give_up = Instant::now() + PATIENCE;
    while !home.path("began").exists() {
        assert!(Instant::now() < give_up, "the build did not start");
        std::thread::yield_now();
    }
    up
}

#[test]
fn an_interrupted_build_may_clean_up() {
    let home = Home::new();
    let mut up = begun(&home, &built_by(&home, TIDY));
    kill(up.id(), "INT");
    assert_eq!(up.wait().expect("it ends").code(), Some(130));
    assert!(home.path("tidied").exists());
}

#[test]
fn a_build_that_lost_its_command_ends_before_the_next_one_begins() {
    let home = Home::new();
    // More than a pipe holds: the build goes on only when the command reads, and so has written down its process.
    let command = format!(
        "test -e ../began || head -c 200000 /dev/zero; {}",
        TIDY.replace("echo tidying; ", "")
    );
    let manifest = built_by(&home, &command);
    let mut up = begun(&home, &manifest);
    kill(up.id(), "KILL");
    up.wait().expect("it ends");
    home.up(&manifest).expect_stderr("ending the build that an earlier command has left");
    assert!(home.path("tidied").exists());
}

#[test]
fn a_file_that_builds_begin_to_write_with_the_same_bytes_costs_one_more_build() {
    let home = Home::new();
    let manifest = built_by(&home, "cat input >> ../builds.txt; grep -q old input || touch same");
    fs::write(home.path("src/same"), "").expect("a file");
    fs::write(home.path("src/input"), "old\n").expect("a file");
    home.up(&manifest);
    fs::write(home.path("src/input"), "newer\n").expect("a file");
    for _ in 0..3 {
        home.up(&manifest);
    }
    let builds = fs::read_to_string(home.path("builds.txt")).expect("it was built");
    assert_eq!(builds, "old\nnewer\nnewer\n");
}
