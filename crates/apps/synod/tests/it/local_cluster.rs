//! Tests `synod up --members`, which runs a local cluster, while its members are killed.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Instant;

use serde_json::Value;

use crate::home::{TestHome, WAIT_TIMEOUT, http_request, http_request_to, kill};

const HOST: &str = "api.guest.localhost";

fn app(mark: &str) -> String {
    format!(
        "app = \"guest\"\n[service.api]\nrun = \"$TEST_SERVICE\"\nports = {{ http = \"auto\" }}\n\
         health.ready = \"http:/healthz\"\nenv = {{ MARK = \"{mark}\" }}\n"
    )
}

/// A running app whose store is a local three-member cluster.
struct LocalClusterFixture {
    home: TestHome,
}

impl LocalClusterFixture {
    fn new() -> Self {
        let home = TestHome::new();
        let manifest = home.manifest("guest.toml", &app("first"));
        let manifest = manifest.to_str().expect("text");
        home.run(["up", manifest, "--detach", "--members", "3"]).expect_code(0);
        Self { home }
    }

    /// Returns the output of `member list` as JSON.
    fn members(&self) -> Value {
        let output = self.home.run(["member", "list", "--output", "json"]);
        output.expect_code(0);
        serde_json::from_slice(&output.0.stdout).expect("JSON")
    }

    fn leader(&self) -> String {
        let listing = self.members();
        let members = listing["members"].as_array().expect("a list").iter();
        let mut leaders = members.filter(|member| member["id"] == listing["leader"]);
        leaders.next().expect("find leader")["name"].as_str().expect("text").to_owned()
    }

    /// Returns the member's pid, if it is running.
    fn member_pid(&self, name: &str) -> Option<u32> {
        self.home.process_with(&["server", "--name", name])
    }

    fn kill(&self, name: &str) {
        kill(self.member_pid(name).expect("member is running"), "KILL");
    }

    /// Updates the app, and asserts that the new version serves as soon as `up` returns.
    fn update_app(&self, mark: &str) {
        let manifest = self.home.manifest("guest.toml", &app(mark));
        self.home.up(&manifest);
        assert_eq!(self.home.get(HOST, "/env/MARK"), (200, mark.into()));
    }

    /// Waits until the member has rejoined the cluster.
    fn wait_for_rejoin(&self, name: &str) {
        let member_dir = self.home.data_dir().join(format!("members-3/{name}/data"));
        let member_dir = member_dir.to_str().expect("text");
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while self.home.run(["--data-dir", member_dir, "member", "list"]).0.status.code() != Some(0)
        {
            assert!(Instant::now() < deadline, "{name} did not come back");
        }
    }
}

#[test]
fn members_start_with_truncated_run_files() {
    let cluster = LocalClusterFixture::new();
    cluster.home.run(["daemon", "stop"]).expect_code(0);
    for name in ["n1", "n2", "n3"] {
        for record in ["assignment.json", "start.json", "exit.json"] {
            let path = format!("members-3/{name}/run/{record}");
            std::fs::write(cluster.home.data_dir().join(path), "").expect("a file");
        }
    }
    cluster.update_app("second");
}

/// Stops the load on drop, so that a failing test does not hang waiting for it.
struct StopLoadGuard<'a>(&'a AtomicBool);

impl Drop for StopLoadGuard<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn app_serves_and_updates_while_members_are_killed() {
    let cluster = LocalClusterFixture::new();
    let port = cluster.home.gateway_port();
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let load = scope.spawn(|| {
            let mut responses = 0;
            while !stop.load(Ordering::Relaxed) {
                let (status, body) =
                    http_request("POST", port, HOST, "/slow/5").expect("read response");
                assert_eq!(status, 200, "no request is lost: {body}");
                responses += 1;
            }
            responses
        });
        let stop_guard = StopLoadGuard(&stop);
        for name in ["n1", "n2", "n3"] {
            cluster.kill(name);
            cluster.update_app(name);
            cluster.wait_for_rejoin(name);
        }
        let leader = cluster.leader();
        cluster.kill(&leader);
        cluster.update_app("leader");
        drop(stop_guard);
        assert!(load.join().expect("the load ran") > 0);
    });
}

#[test]
fn members_require_client_certificate() {
    let cluster = LocalClusterFixture::new();
    for member in cluster.members()["members"].as_array().expect("a list") {
        let url = member["client_urls"][0].as_str().expect("client URL");
        let address = url.strip_prefix("https://").expect("https URL");
        let response = http_request_to("GET", address, address, "/v1/status");
        assert!(!matches!(response, Ok((200, _))), "{response:?}");
    }
}

/// The data directory's owner authenticates with a member's certificate. Other users must pass
/// certificate files.
#[test]
fn doctor_authenticates_with_certificate() {
    let cluster = LocalClusterFixture::new();
    let home = &cluster.home;
    let url = cluster.members()["members"][0]["client_urls"][0].as_str().expect("text").to_owned();
    let path = |name: &str| home.data_dir().join("members-3").join(name).display().to_string();
    let (other_data_dir, ca, member_pem) =
        (path("nobody"), path("authority.pem"), path("n1/data/member.pem"));
    let doctor_from_other_dir = |extra_args: &[&str]| {
        home.run(
            [&["--data-dir", &other_data_dir, "doctor", "--endpoint", &url], extra_args].concat(),
        )
    };
    let certificates = ["--cacert", &ca, "--cert", &member_pem, "--key", &member_pem];
    for output in [
        home.run(["doctor"]),
        home.run(["doctor", "--endpoint", &url]),
        doctor_from_other_dir(&certificates),
    ] {
        output.expect_code(0);
        assert!(output.stdout().contains("3 of 3 voters respond"), "{}", output.stdout());
    }
    for (extra_args, code, needle) in [
        (&[][..], 6, "--cacert"),
        (&["--cacert", &ca], 6, "a client certificate if it requires one"),
        (&["--cacert", &ca, "--cert", &member_pem], 2, "--key"),
    ] {
        let output = doctor_from_other_dir(extra_args);
        output.expect_code(code);
        output.expect_stderr(needle);
    }
    let list = ["--data-dir", &other_data_dir, "member", "list", "--endpoint", &url];
    home.run([&list[..], &certificates].concat()).expect_code(0);
}

#[test]
fn members_survive_daemon_crash_but_not_shutdown() {
    let cluster = LocalClusterFixture::new();
    let home = &cluster.home;
    let members =
        || ["n1", "n2", "n3"].map(|name| cluster.member_pid(name).expect("member is running"));
    let (before, instance) = (members(), home.instance("api"));
    kill(home.daemon_pid(), "KILL");
    cluster.update_app("second");
    assert_eq!(members(), before, "the next daemon adopts them");
    assert_ne!(home.instance("api"), instance);

    let manifest = home.path("guest.toml");
    let manifest = manifest.to_str().expect("text");
    let other = home.run(["up", manifest, "--detach", "--store", "own"]);
    other.expect_code(4);
    other.expect_stderr("a cluster of 3 members on this machine");
    home.run(["down", "guest"]).expect_code(0);
    home.expect_nothing_running();

    // The members' data is preserved.
    home.run(["up", manifest, "--detach"]).expect_code(0);
    assert_eq!(cluster.members()["members"].as_array().map(Vec::len), Some(3));
}
