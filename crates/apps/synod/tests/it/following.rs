//! Daemons and commands follow the members of a cluster.

use std::fs;
use std::path::Path;
use std::process::Command;

use synod_base::ClusterId;
use synod_crypto::ClusterCa;

use crate::as_etcd::issue;
use crate::fleet::Fleet;
use crate::guarded::{Guarded, PASSWORD};
use crate::home::{Home, Ran, kill};
use crate::skipped::skipped;

const APP: &str = r#"
app = "guest"

[service.api]
run = "$OBEDIENT say=hello"
ports = { http = "auto" }
health.ready = "http:/healthz"
"#;

/// A protocol of `--store`, and the port at which a fleet speaks it.
#[derive(Clone, Copy)]
struct Kind {
    scheme: &'static str,
    flag: &'static str,
    port: u16,
}

const SYNOD: Kind = Kind { scheme: "synod", flag: "--listen-native", port: 7979 };
const ETCD: Kind = Kind { scheme: "etcd", flag: "--listen-client", port: 2379 };

impl Kind {
    fn url(self, fleet: &Fleet, name: &str) -> String {
        format!("{}://{}:{}", self.scheme, fleet.address(name), self.port)
    }
}

fn home_in(store: &str) -> Home {
    let home = Home::new();
    home.manifest("app.toml", APP);
    home.run(["up", "--detach", "--store", store]).expect_code(0);
    home
}

fn wait_until_learned(home: &Home, fleet: &Fleet, kind: Kind, name: &str) {
    let address = format!("{}:{}\"", fleet.address(name), kind.port);
    fleet.eventually(name, "the daemon writes it down", || {
        let text = fs::read_to_string(home.data_dir().join("store.members")).ok()?;
        text.contains(&address).then_some(())
    });
}

fn wait_until_ps_works(home: &Home, fleet: &Fleet) {
    fleet.eventually("daemon", "it has a store", || {
        home.run(["ps"]).0.status.success().then_some(())
    });
}

fn members_are_replaced(kind: Kind) {
    let mut fleet = Fleet::new(1);
    let home = home_in(&kind.url(&fleet, "n1"));
    let before = home.instance("api");
    fleet.join("n2", "n1");
    wait_until_learned(&home, &fleet, kind, "n2");
    fleet.synod("n2", &["member", "remove", "n1"]).expect_code(0);
    fleet.kill("n1");
    wait_until_ps_works(&home, &fleet);

    // Commands and the next daemon know what this one has learned.
    home.run(["daemon", "stop"]).expect_code(0);
    let listed = home.run(["member", "list"]);
    listed.expect_code(0);
    assert!(listed.stdout().contains(&fleet.peer_url("n2")), "{}", listed.stdout());
    home.run(["snapshot", "save", "backup"]).expect_code(0);
    home.run(["doctor"]).expect_code(0);
    home.run(["daemon", "start"]).expect_code(0);
    assert_eq!(home.instance("api"), before);
}

#[test]
fn a_daemon_follows_members_that_are_replaced() {
    members_are_replaced(SYNOD);
}

#[test]
fn a_daemon_follows_members_of_etcd_that_are_replaced() {
    members_are_replaced(ETCD);
}

#[test]
fn a_daemon_follows_members_of_a_real_etcd() {
    let Some(etcd) = std::env::var_os("SYNOD_ETCD") else {
        return skipped("no etcd to follow; name one in SYNOD_ETCD");
    };
    let etcd = Path::new(&etcd);
    let mut fleet = Fleet::empty();
    fleet.use_etcd(etcd);
    let etcdctl = |fleet: &Fleet, name: &str, args: &[&str]| {
        let mut command = Command::new(etcd.with_file_name("etcdctl"));
        command.args(["--endpoints", &fleet.client_url(name)]).args(args);
        fleet.eventually(name, &args.join(" "), || {
            let ran = Ran(command.output().expect("etcdctl lies beside etcd"));
            // An attempt that timed out may have acted.
            let was_done =
                ["already exists", "member not found"].map(|part| ran.stderr().contains(part));
            (ran.0.status.success() || was_done.contains(&true)).then(|| ran.stdout())
        })
    };
    fleet.start_as_etcd("n1", &["n1"], &[]);
    etcdctl(&fleet, "n1", &["put", "key", "value"]);
    let listed = etcdctl(&fleet, "n1", &["member", "list"]);
    let (first, _) = listed.split_once(',').expect(&listed);
    let home = home_in(&ETCD.url(&fleet, "n1"));

    etcdctl(&fleet, "n1", &["member", "add", "n2", "--peer-urls", &fleet.peer_url("n2")]);
    fleet.start_as_etcd("n2", &["n1", "n2"], &["--initial-cluster-state", "existing"]);
    wait_until_learned(&home, &fleet, ETCD, "n2");
    etcdctl(&fleet, "n2", &["member", "remove", first]);
    fleet.kill("n1");
    wait_until_ps_works(&home, &fleet);
    home.run(["daemon", "stop"]).expect_code(0);
    home.run(["daemon", "start"]).expect_code(0);
    wait_until_ps_works(&home, &fleet);
}

fn a_new_list_is_given(kind: Kind) {
    let (mut fleet, other) = (Fleet::new(1), Fleet::new(1));
    let home = home_in(&kind.url(&fleet, "n1"));
    let (daemon, (_, first)) = (home.daemon_pid(), home.instance("api"));
    let refused = home.run(["up", "--detach", "--store", &kind.url(&other, "n1")]);
    refused.expect_code(4);
    refused.expect_stderr("SYN-0015");

    // The member moves where nobody can tell the daemon of it, and the instance dies meanwhile.
    fleet.stop("n1");
    kill(first, "KILL");
    fleet.start("n1", &[kind.flag, &format!("{}:{}", fleet.address("n9"), kind.port)]);
    let is_back = || (fleet.told("n1").matches("ready to serve").count() == 2).then_some(());
    fleet.eventually("n1", "it serves again", is_back);
    let up = home.run(["up", "--detach", "--store", &kind.url(&fleet, "n9")]);
    up.expect_code(0);
    assert_eq!(home.daemon_pid(), daemon, "{}", up.stderr());
    assert_ne!(home.instance("api").1, first, "what `up` calls ready runs");
}

#[test]
fn a_new_list_of_the_same_cluster_is_taken_while_apps_run() {
    a_new_list_is_given(SYNOD);
}

#[test]
fn a_new_list_of_the_same_etcd_is_taken_while_apps_run() {
    a_new_list_is_given(ETCD);
}

#[test]
fn apps_follow_their_cluster_when_it_is_restored_elsewhere() {
    let mut fleet = Fleet::new(1);
    let home = home_in(&SYNOD.url(&fleet, "n1"));
    let before = home.instance("api");
    home.run(["snapshot", "save", "backup"]).expect_code(0);
    fleet.kill("n1");
    let (dir, members) = (fleet.data_dir("n2"), format!("n2={}", fleet.peer_url("n2")));
    let dir = dir.to_str().expect("temporary paths are text");
    let restore = ["snapshot", "restore", "backup", "--name", "n2", "--initial-cluster", &members];
    home.run([&["--data-dir", dir][..], &restore].concat()).expect_code(0);
    fleet.start("n2", &[]);
    fleet.wait_until_ready("n2");
    let up = home.run(["up", "--detach", "--store", &SYNOD.url(&fleet, "n2")]);
    up.expect_code(0);
    up.expect_stderr("the daemon is restarted");
    assert_eq!(home.instance("api"), before, "it runs on");
}

/// A daemon that believed the stranger would find no apps, and stop their instances.
fn a_stranger_takes_a_learned_address(kind: Kind) {
    let (mut fleet, mut strangers) = (Fleet::new(2), Fleet::empty());
    let home = home_in(&kind.url(&fleet, "n1"));
    wait_until_learned(&home, &fleet, kind, "n2");
    home.run(["daemon", "stop"]).expect_code(0);
    fleet.kill("n1");
    fleet.kill("n2");
    let client = format!("{}:2379", fleet.address("n2"));
    strangers.start("n1", &["--listen-client", &client, "--listen-native", &fleet.native("n2")]);
    strangers.eventually("n1", "it serves", || strangers.told("n1").find("ready to serve"));
    home.run(["daemon", "start"]).expect_code(5);
    let listed = home.run(["member", "list"]);
    listed.expect_code(5);
    listed.expect_stderr("belongs to another cluster");
    drop(strangers);
    fleet.start("n1", &[]);
    fleet.start("n2", &[]);
    fleet.wait_until_ready("n1");
}

#[test]
fn another_cluster_at_a_learned_address_is_not_used() {
    a_stranger_takes_a_learned_address(SYNOD);
}

#[test]
fn another_etcd_at_a_learned_address_is_not_used() {
    a_stranger_takes_a_learned_address(ETCD);
}

#[test]
fn a_learned_member_is_used_only_with_a_certificate_of_the_same_authority() {
    let mut fleet = Fleet::empty();
    let founders = fleet.founders(3);
    let ours = ClusterCa::create(ClusterId::new(1)).expect("an authority");
    let theirs = ClusterCa::create(ClusterId::new(2)).expect("an authority");
    for (number, name, authority) in [(1, "n1", &ours), (2, "n2", &theirs), (3, "n3", &ours)] {
        let file = fleet.path(&format!("{name}.pem"));
        issue(authority, number, &[fleet.address(name)], &file);
        let file = file.to_str().expect("temporary paths are text");
        fleet.start(
            name,
            &["--initial-cluster", &founders, "--client-cert", file, "--client-key", file],
        );
    }
    fleet.eventually("n1", "it serves", || fleet.told("n1").find("ready to serve"));
    let (authority, password) = (fleet.path("n1.pem"), fleet.path("password"));
    fs::write(&password, PASSWORD).expect("written");
    let query =
        format!("cacert={}&user=root&password-file={}", authority.display(), password.display());
    let home = home_in(&format!("{}?{query}", ETCD.url(&fleet, "n1")));
    wait_until_learned(&home, &fleet, ETCD, "n2");
    wait_until_learned(&home, &fleet, ETCD, "n3");
    fleet.kill("n1");
    wait_until_ps_works(&home, &fleet);
    home.run(["daemon", "stop"]).expect_code(0);
    fleet.kill("n3");
    let refused = home.run(["daemon", "start"]);
    refused.expect_code(5);
    refused.expect_stderr("certificate");
}

#[test]
fn a_password_in_clear_goes_to_no_learned_address() {
    let mut fleet = Fleet::new(3);
    let password = fleet.path("password");
    fs::write(&password, PASSWORD).expect("written");
    let store =
        format!("{}?user=root&password-file={}", ETCD.url(&fleet, "n1"), password.display());
    let home = home_in(&store);
    wait_until_learned(&home, &fleet, ETCD, "n2");
    home.run(["daemon", "stop"]).expect_code(0);
    fleet.kill("n1");
    let refused = home.run(["daemon", "start"]);
    refused.expect_code(5);
    assert!(!refused.stderr().contains(&fleet.address("n2")), "{}", refused.stderr());
}

/// The shim is held up, as the news of an end is while the store is away.
#[test]
fn up_calls_no_process_ready_whose_end_the_store_has_not_heard_of() {
    let home = home_in("own");
    let (_, pid) = home.instance("api");
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
    let shim = status.lines().find_map(|line| line.strip_prefix("PPid:")).expect("it has a parent");
    let shim: u32 = shim.trim().parse().expect("a number");
    let directory = fs::read_link(format!("/proc/{shim}/cwd")).expect("it runs");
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
fn a_command_asks_the_first_endpoint_that_answers() {
    let (fleet, home) = (Fleet::new(1), Home::new());
    let (away, there) = (fleet.client_url("n2"), fleet.client_url("n1"));
    let both = format!("{away},{there}");
    for command in [&["member", "list"][..], &["doctor"], &["snapshot", "save", "backup"]] {
        home.run([command, &["--endpoint", &both]].concat()).expect_code(0);
    }
    let none = format!("{away},{}", fleet.client_url("n3"));
    let ran = home.run(["member", "list", "--endpoint", &none]);
    ran.expect_code(5);
    ran.expect_stderr(&fleet.address("n2"));
    ran.expect_stderr(&fleet.address("n3"));
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_take_a_user_and_a_password() {
    let (guarded, home) = (Guarded::start(), Home::new());
    let (open, url, file) = (guarded.fleet.client_url("n1"), guarded.url(), &guarded.file);
    let list = ["member", "list", "--endpoint", &open, "--user", "root"];
    let with = |password: &str| {
        let output = home.command(list).env("SYNOD_PASSWORD", password).output();
        Ran(output.expect("the binary runs"))
    };
    with("nobody asks for it yet").expect_code(0);
    let password = guarded.ask_for_password().await;
    let nameless = home.run(&list[..4]);
    nameless.expect_code(6);
    nameless.expect_stderr("--user NAME");
    let user = ["--user", "root", "--password-file", &password];
    let certified = ["--endpoint", &url, "--cacert", file, "--cert", file, "--key", file];
    for command in [&["member", "list"][..], &["doctor"], &["snapshot", "save", "backup"]] {
        home.run([command, &user, &["--endpoint", &open]].concat()).expect_code(0);
        home.run([command, &user, &certified].concat()).expect_code(0);
    }
    with(PASSWORD).expect_code(0);
    let wrong = with("wrong");
    wrong.expect_code(6);
    wrong.expect_stderr("knows no user root with this password");
    let missing = with("");
    missing.expect_code(2);
    missing.expect_stderr("SYNOD_PASSWORD");
    // The member is on this machine, but this address does not say so.
    let bare =
        home.run([&["member", "list", "--endpoint", "http://0.0.0.0:1"][..], &user].concat());
    bare.expect_code(2);
    bare.expect_stderr("in clear");
}

/// A network of its own, in which what is sent to the first address of `two.test` gets lost.
const LOSSY: &str = r#"
ip link set lo up
ip link add veth0 type veth peer name veth1
ip link set veth0 up
ip link set veth1 up
ip -6 address add fd00::1/64 dev veth0 nodad
ip -6 neighbour add fd00::2 lladdr 02:00:00:00:00:02 dev veth0
printf 'fd00::2 two.test\n127.0.0.1 two.test\n' > hosts
mount --bind hosts /etc/hosts
"#;

const BY_NAME: &str = r#"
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
fn clients_reach_a_member_although_the_first_address_of_its_name_is_dead() {
    let home = Home::new();
    home.manifest("app.toml", APP);
    let within = |script: &str| {
        fs::write(home.path("script"), format!("{LOSSY}{script}")).expect("written");
        home.shell("unshare --mount --net --map-root-user bash -eu script")
    };
    if !within("").0.status.success() {
        return skipped("no namespaces can be made here");
    }
    within(BY_NAME).expect_code(0);
    // The store was in that network.
    fs::remove_file(home.data_dir().join("store.url")).expect("it is there");
}
