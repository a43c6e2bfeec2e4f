//! Tests that daemons and commands track membership changes of their cluster.

use std::fs;
use std::path::Path;
use std::process::Command;

use synod_base::ClusterId;
use synod_crypto::ClusterCa;

use crate::as_etcd::issue_certificate;
use crate::home::{CliOutput, TestHome, kill};
use crate::process_cluster::ProcessCluster;
use crate::secured_cluster::{PASSWORD, SecuredCluster};
use crate::skipped::skipped;

const APP: &str = r#"
app = "guest"

[service.api]
run = "$TEST_SERVICE say=hello"
ports = { http = "auto" }
health.ready = "http:/healthz"
"#;

/// A `--store` scheme, with the server flag and port of its listener.
#[derive(Clone, Copy)]
struct StoreProtocol {
    scheme: &'static str,
    flag: &'static str,
    port: u16,
}

const SYNOD: StoreProtocol = StoreProtocol { scheme: "synod", flag: "--listen-native", port: 7979 };
const ETCD: StoreProtocol = StoreProtocol { scheme: "etcd", flag: "--listen-client", port: 2379 };

impl StoreProtocol {
    fn url(self, cluster: &ProcessCluster, name: &str) -> String {
        format!("{}://{}:{}", self.scheme, cluster.address(name), self.port)
    }
}

fn start_app_with_store(store: &str) -> TestHome {
    let home = TestHome::new();
    home.manifest("app.toml", APP);
    home.run(["up", "--detach", "--store", store]).expect_code(0);
    home
}

fn wait_until_learned(
    home: &TestHome,
    cluster: &ProcessCluster,
    protocol: StoreProtocol,
    name: &str,
) {
    let address = format!("{}:{}\"", cluster.address(name), protocol.port);
    cluster.eventually(name, "the daemon records the address", || {
        let text = fs::read_to_string(home.data_dir().join("store.members")).ok()?;
        text.contains(&address).then_some(())
    });
}

fn wait_until_ps_works(home: &TestHome, cluster: &ProcessCluster) {
    cluster.eventually("daemon", "the store is reachable", || {
        home.run(["ps"]).0.status.success().then_some(())
    });
}

fn check_follows_replaced_members(protocol: StoreProtocol) {
    let mut cluster = ProcessCluster::new(1);
    let home = start_app_with_store(&protocol.url(&cluster, "n1"));
    let before = home.instance("api");
    cluster.join("n2", "n1");
    wait_until_learned(&home, &cluster, protocol, "n2");
    cluster.synod("n2", &["member", "remove", "n1"]).expect_code(0);
    cluster.kill("n1");
    wait_until_ps_works(&home, &cluster);

    // Commands and the next daemon use the learned addresses.
    home.run(["daemon", "stop"]).expect_code(0);
    let listed = home.run(["member", "list"]);
    listed.expect_code(0);
    assert!(listed.stdout().contains(&cluster.peer_url("n2")), "{}", listed.stdout());
    home.run(["snapshot", "save", "backup"]).expect_code(0);
    home.run(["doctor"]).expect_code(0);
    home.run(["daemon", "start"]).expect_code(0);
    assert_eq!(home.instance("api"), before);
}

#[test]
fn follows_replaced_members() {
    check_follows_replaced_members(SYNOD);
}

#[test]
fn follows_replaced_etcd_members() {
    check_follows_replaced_members(ETCD);
}

#[test]
fn follows_real_etcd_members() {
    let Some(etcd) = std::env::var_os("SYNOD_ETCD") else {
        return skipped("SYNOD_ETCD is not set");
    };
    let etcd = Path::new(&etcd);
    let mut cluster = ProcessCluster::empty();
    cluster.use_etcd(etcd);
    let etcdctl = |cluster: &ProcessCluster, name: &str, args: &[&str]| {
        let mut command = Command::new(etcd.with_file_name("etcdctl"));
        command.args(["--endpoints", &cluster.client_url(name)]).args(args);
        cluster.eventually(name, &args.join(" "), || {
            let output = CliOutput(command.output().expect("run etcdctl"));
            // An attempt that timed out may have taken effect.
            let was_done = ["already exists", "member not found"]
                .map(|needle| output.stderr().contains(needle));
            (output.0.status.success() || was_done.contains(&true)).then(|| output.stdout())
        })
    };
    cluster.start_as_etcd("n1", &["n1"], &[]);
    etcdctl(&cluster, "n1", &["put", "key", "value"]);
    let listed = etcdctl(&cluster, "n1", &["member", "list"]);
    let (first, _) = listed.split_once(',').expect(&listed);
    let home = start_app_with_store(&ETCD.url(&cluster, "n1"));

    etcdctl(&cluster, "n1", &["member", "add", "n2", "--peer-urls", &cluster.peer_url("n2")]);
    cluster.start_as_etcd("n2", &["n1", "n2"], &["--initial-cluster-state", "existing"]);
    wait_until_learned(&home, &cluster, ETCD, "n2");
    etcdctl(&cluster, "n2", &["member", "remove", first]);
    cluster.kill("n1");
    wait_until_ps_works(&home, &cluster);
    home.run(["daemon", "stop"]).expect_code(0);
    home.run(["daemon", "start"]).expect_code(0);
    wait_until_ps_works(&home, &cluster);
}

fn check_accepts_new_endpoints(protocol: StoreProtocol) {
    let (mut cluster, other) = (ProcessCluster::new(1), ProcessCluster::new(1));
    let home = start_app_with_store(&protocol.url(&cluster, "n1"));
    let (daemon, (_, first)) = (home.daemon_pid(), home.instance("api"));
    let refused = home.run(["up", "--detach", "--store", &protocol.url(&other, "n1")]);
    refused.expect_code(4);
    refused.expect_stderr("SYN-0015");

    // The member moves to an address that the daemon cannot discover, and the instance dies in the
    // meantime.
    cluster.stop("n1");
    kill(first, "KILL");
    cluster.start("n1", &[protocol.flag, &format!("{}:{}", cluster.address("n9"), protocol.port)]);
    let is_back = || (cluster.logs("n1").matches("ready to serve").count() == 2).then_some(());
    cluster.eventually("n1", "the member serves again", is_back);
    let up = home.run(["up", "--detach", "--store", &protocol.url(&cluster, "n9")]);
    up.expect_code(0);
    assert_eq!(home.daemon_pid(), daemon, "{}", up.stderr());
    assert_ne!(home.instance("api").1, first, "`up` must not report the dead instance as ready");
}

#[test]
fn accepts_new_endpoints_of_same_cluster() {
    check_accepts_new_endpoints(SYNOD);
}

#[test]
fn accepts_new_endpoints_of_same_etcd() {
    check_accepts_new_endpoints(ETCD);
}

#[test]
fn follows_cluster_restored_at_new_address() {
    let mut cluster = ProcessCluster::new(1);
    let home = start_app_with_store(&SYNOD.url(&cluster, "n1"));
    let before = home.instance("api");
    home.run(["snapshot", "save", "backup"]).expect_code(0);
    cluster.kill("n1");
    let (dir, members) = (cluster.data_dir("n2"), format!("n2={}", cluster.peer_url("n2")));
    let dir = dir.to_str().expect("UTF-8 path");
    let restore = ["snapshot", "restore", "backup", "--name", "n2", "--initial-cluster", &members];
    home.run([&["--data-dir", dir][..], &restore].concat()).expect_code(0);
    cluster.start("n2", &[]);
    cluster.wait_until_ready("n2");
    let up = home.run(["up", "--detach", "--store", &SYNOD.url(&cluster, "n2")]);
    up.expect_code(0);
    up.expect_stderr("restarting the daemon");
    assert_eq!(home.instance("api"), before, "the instance keeps running");
}

/// A daemon that trusted the other cluster would find no apps, and stop their instances.
fn check_rejects_other_cluster(protocol: StoreProtocol) {
    let (mut cluster, mut other_cluster) = (ProcessCluster::new(2), ProcessCluster::empty());
    let home = start_app_with_store(&protocol.url(&cluster, "n1"));
    wait_until_learned(&home, &cluster, protocol, "n2");
    home.run(["daemon", "stop"]).expect_code(0);
    cluster.kill("n1");
    cluster.kill("n2");
    let client = format!("{}:2379", cluster.address("n2"));
    other_cluster.start(
        "n1",
        &["--listen-client", &client, "--listen-native", &cluster.native_address("n2")],
    );
    other_cluster
        .eventually("n1", "the member serves", || other_cluster.logs("n1").find("ready to serve"));
    home.run(["daemon", "start"]).expect_code(5);
    let listed = home.run(["member", "list"]);
    listed.expect_code(5);
    listed.expect_stderr("belongs to another cluster");
    drop(other_cluster);
    cluster.start("n1", &[]);
    cluster.start("n2", &[]);
    cluster.wait_until_ready("n1");
}

#[test]
fn rejects_other_cluster_at_learned_address() {
    check_rejects_other_cluster(SYNOD);
}

#[test]
fn rejects_other_etcd_at_learned_address() {
    check_rejects_other_cluster(ETCD);
}

#[test]
fn learned_member_needs_certificate_from_same_ca() {
    let mut cluster = ProcessCluster::empty();
    let initial_cluster = cluster.initial_cluster(3);
    let trusted_ca = ClusterCa::create(ClusterId::new(1)).expect("an authority");
    let other_ca = ClusterCa::create(ClusterId::new(2)).expect("an authority");
    for (number, name, authority) in
        [(1, "n1", &trusted_ca), (2, "n2", &other_ca), (3, "n3", &trusted_ca)]
    {
        let file = cluster.path(&format!("{name}.pem"));
        issue_certificate(authority, number, &[cluster.address(name)], &file);
        let file = file.to_str().expect("UTF-8 path");
        cluster.start(
            name,
            &["--initial-cluster", &initial_cluster, "--client-cert", file, "--client-key", file],
        );
    }
    cluster.eventually("n1", "the member serves", || cluster.logs("n1").find("ready to serve"));
    let (authority, password) = (cluster.path("n1.pem"), cluster.path("password"));
    fs::write(&password, PASSWORD).expect("written");
    let query =
        format!("cacert={}&user=root&password-file={}", authority.display(), password.display());
    let home = start_app_with_store(&format!("{}?{query}", ETCD.url(&cluster, "n1")));
    wait_until_learned(&home, &cluster, ETCD, "n2");
    wait_until_learned(&home, &cluster, ETCD, "n3");
    cluster.kill("n1");
    wait_until_ps_works(&home, &cluster);
    home.run(["daemon", "stop"]).expect_code(0);
    cluster.kill("n3");
    let refused = home.run(["daemon", "start"]);
    refused.expect_code(5);
    refused.expect_stderr("certificate");
}

#[test]
fn never_sends_cleartext_password_to_learned_address() {
    let mut cluster = ProcessCluster::new(3);
    let password = cluster.path("password");
    fs::write(&password, PASSWORD).expect("written");
    let store =
        format!("{}?user=root&password-file={}", ETCD.url(&cluster, "n1"), password.display());
    let home = start_app_with_store(&store);
    wait_until_learned(&home, &cluster, ETCD, "n2");
    home.run(["daemon", "stop"]).expect_code(0);
    cluster.kill("n1");
    let refused = home.run(["daemon", "start"]);
    refused.expect_code(5);
    assert!(!refused.stderr().contains(&cluster.address("n2")), "{}", refused.stderr());
}

/// Pausing the shim delays the exit report, as an unavailable store would.
#[test]
fn up_detects_exit_not_yet_in_store() {
    let home = start_app_with_store("own");
    let (_, pid) = home.instance("api");
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("read /proc");
    let shim = status.lines().find_map(|line| line.strip_prefix("PPid:")).expect("PPid field");
    let shim: u32 = shim.trim().parse().expect("a number");
    let directory = fs::read_link(format!("/proc/{shim}/cwd")).expect("read /proc");
    assert!(directory.starts_with(home.data_dir()), "a shim works in its instance's directory");
    kill(shim, "STOP");
    kill(pid, "KILL");
    let up = home.run(["up", "--detach", "--wait", "1s"]);
    kill(shim, "CONT");
    up.expect_code(5);
    home.run(["up", "--detach"]).expect_code(0);
    assert_ne!(home.instance("api").1, pid);
}

#[test]
fn command_uses_first_reachable_endpoint() {
    let (cluster, home) = (ProcessCluster::new(1), TestHome::new());
    let (dead_url, live_url) = (cluster.client_url("n2"), cluster.client_url("n1"));
    let both = format!("{dead_url},{live_url}");
    for command in [&["member", "list"][..], &["doctor"], &["snapshot", "save", "backup"]] {
        home.run([command, &["--endpoint", &both]].concat()).expect_code(0);
    }
    let dead_urls = format!("{dead_url},{}", cluster.client_url("n3"));
    let output = home.run(["member", "list", "--endpoint", &dead_urls]);
    output.expect_code(5);
    output.expect_stderr(&cluster.address("n2"));
    output.expect_stderr(&cluster.address("n3"));
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_accept_user_and_password() {
    let (secured, home) = (SecuredCluster::start(), TestHome::new());
    let (plain_url, url, file) =
        (secured.cluster.client_url("n1"), secured.tls_url(), &secured.pem_file);
    let list = ["member", "list", "--endpoint", &plain_url, "--user", "root"];
    let with_password = |password: &str| {
        let output = home.command(list).env("SYNOD_PASSWORD", password).output();
        CliOutput(output.expect("run synod"))
    };
    with_password("ignored while auth is off").expect_code(0);
    let password = secured.enable_auth().await;
    let anonymous = home.run(&list[..4]);
    anonymous.expect_code(6);
    anonymous.expect_stderr("--user NAME");
    let user = ["--user", "root", "--password-file", &password];
    let tls_args = ["--endpoint", &url, "--cacert", file, "--cert", file, "--key", file];
    for command in [&["member", "list"][..], &["doctor"], &["snapshot", "save", "backup"]] {
        home.run([command, &user, &["--endpoint", &plain_url]].concat()).expect_code(0);
        home.run([command, &user, &tls_args].concat()).expect_code(0);
    }
    with_password(PASSWORD).expect_code(0);
    let wrong = with_password("wrong");
    wrong.expect_code(6);
    wrong.expect_stderr("as root: invalid user name or password");
    let missing = with_password("");
    missing.expect_code(2);
    missing.expect_stderr("SYNOD_PASSWORD");
    // 0.0.0.0 is local in practice, but does not count as loopback.
    let cleartext =
        home.run([&["member", "list", "--endpoint", "http://0.0.0.0:1"][..], &user].concat());
    cleartext.expect_code(2);
    cleartext.expect_stderr("is unencrypted");
}

/// Sets up a network namespace that drops traffic to the first address of `two.test`.
const BLACKHOLE_SETUP: &str = r#"
ip link set lo up
ip link add veth0 type veth peer name veth1
ip link set veth0 up
ip link set veth1 up
ip -6 address add fd00::1/64 dev veth0 nodad
ip -6 neighbour add fd00::2 lladdr 02:00:00:00:00:02 dev veth0
printf 'fd00::2 two.test\n127.0.0.1 two.test\n' > hosts
mount --bind hosts /etc/hosts
"#;

const CONNECT_BY_NAME: &str = r#"
synod --data-dir member server --listen-native 127.0.0.1:7979 --advertise-client http://two.test:2379 2> log &
member=$!
trap 'synod down --all || true; kill $member; wait' EXIT
until grep -q 'ready to serve' log; do kill -0 $member; sleep 0.05; done
for store in synod://two.test:7979 etcd://two.test:2379; do
  synod up --detach --store $store
  synod down
done
synod member list --local --endpoint http://two.test:2379
"#;

#[test]
fn falls_back_to_second_resolved_address() {
    let home = TestHome::new();
    home.manifest("app.toml", APP);
    let run_in_namespace = |script: &str| {
        fs::write(home.path("script"), format!("{BLACKHOLE_SETUP}{script}")).expect("written");
        home.shell("unshare --mount --net --map-root-user bash -eu script")
    };
    if !run_in_namespace("").0.status.success() {
        return skipped("cannot create namespaces");
    }
    run_in_namespace(CONNECT_BY_NAME).expect_code(0);
    // The store existed only in the namespace, so cleanup must not use it.
    fs::remove_file(home.data_dir().join("store.url")).expect("remove store.url");
}
