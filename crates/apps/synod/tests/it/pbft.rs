//! Tests the client and operator commands against a four-member PBFT store.

mod liar;
mod roster_cluster;

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;
use synod_crypto::ed25519::SigningKey;
use synod_etcd_proto::etcdserverpb::cluster_client::ClusterClient;
use synod_etcd_proto::etcdserverpb::kv_client::KvClient;
use synod_etcd_proto::etcdserverpb::{MemberListRequest, PutRequest, RangeRequest};
use synod_pbft::{
    Epoch, Evidence, Hash, PbftVote, RosterMember, Sequence, SignedVote, Signer, View, VotePhase,
};
use tonic::transport::Endpoint;

use crate::console::ConsoleLink;
use crate::home::TestHome;
use roster_cluster::{ChildKillGuard, RosterCluster};

#[test]
fn keygen_creates_private_file_once() {
    use std::os::unix::fs::PermissionsExt;
    let home = TestHome::new();
    let output = home.run(["keygen", "north.key"]);
    output.expect_code(0);
    output.expect_stderr(&format!("[member.north]\nkey = \"{}\"", output.stdout().trim()));
    assert_eq!(fs::metadata(home.path("north.key")).unwrap().permissions().mode() & 0o777, 0o600);
    home.run(["keygen", "north.key"]).expect_code(4);
    assert_eq!(home.run(["keygen", "north.key", "--show"]).stdout(), output.stdout());
}

#[test]
fn verified_requests_survive_primary_failure() {
    let mut pbft = RosterCluster::start_pbft();
    let put = pbft.run_ok("writer", "kv put a/1 one");
    put.expect_stderr("verified by n");
    assert!(!put.stderr().contains("WARNING"), "{}", put.stderr());
    let binary = b"\xff\x1b[2Jtwo\n";
    fs::write(pbft.path("value"), binary).unwrap();
    let mut from_stdin = pbft.command("writer", "kv put a/2");
    assert!(
        from_stdin
            .stdin(fs::File::open(pbft.path("value")).unwrap())
            .output()
            .unwrap()
            .status
            .success()
    );
    assert_eq!(pbft.run_ok("reader", "kv get a/2").0.stdout, binary);
    assert_eq!(
        pbft.run_ok("reader", "kv get a/ --prefix").stdout(),
        "a/1\tone\na/2\t\\xff\\u{1b}[2Jtwo\\n\n"
    );
    pbft.run("reader", "kv get b").expect_code(3);
    pbft.run("reader", "kv put b 1").expect_code(6);
    pbft.keygen("stranger");
    pbft.run("stranger", "kv get a/1").expect_code(6);
    pbft.run("nobody", "evidence get n9").expect_stderr("there is no member n9");
    let secret = fs::read(pbft.path("stranger.key")).unwrap();
    pbft.run("nobody", "roster export stranger.key").expect_code(4);
    assert_eq!(fs::read(pbft.path("stranger.key")).unwrap(), secret);

    let listing = pbft.json("reader", "roster show");
    assert_eq!(listing["members"][0]["id"], RosterMember::id_of("n1").to_string());
    let primary = listing["primary"].as_str().unwrap();
    pbft.cluster.kill(primary);
    assert_eq!(pbft.json("writer", "kv delete a/2")["deleted"], 1);
    let got = pbft.json("reader", "kv get a/1");
    let signers = got["vouchers"].as_array().unwrap();
    assert!(
        got["keys"][0]["value"] == "one"
            && signers.len() >= 2
            && !signers.contains(&json!(primary)),
        "{got}"
    );
    let findings = pbft.findings();
    assert!(
        findings["members"].starts_with(&format!("warning: {primary} does not respond")),
        "{findings:#?}"
    );
    assert!(findings["quorum"].contains("no margin is left"), "{findings:#?}");

    let (key, host) = (pbft.keygen("n5"), pbft.cluster.address("n5"));
    let add = format!("roster add-member n5 --key {key} --peer {host}:2380 --client {host}:7979");
    let survivor = if primary == "n1" { "n2" } else { "n1" };
    let refused = pbft.run(survivor, &add);
    refused.expect_code(4);
    refused.expect_stderr(&format!("{primary} does not respond"));
    pbft.run_ok(survivor, &format!("{add} --force")).expect_stderr("1 of 3 endorsements");
}

#[test]
fn wiped_member_warns_of_key_reuse() {
    const WARNING: &str = "its key has voted before";
    let mut pbft = RosterCluster::start_pbft();
    let catch_up = |pbft: &RosterCluster, name| {
        let applied = |name| pbft.cluster.status(name)?["applied"].as_u64();
        pbft.cluster.eventually(name, "the member has caught up", || {
            (applied(name)? >= applied("n1")?).then_some(())
        });
    };
    // Try several times: a view change can replace the certificates that n4 has signed, and then
    // nothing proves that its key has voted before.
    let is_reported = (0..5).any(|_| {
        // Without n3, every certificate needs the signature of n4.
        pbft.cluster.kill("n3");
        pbft.run_ok("writer", "kv put a one");
        pbft.start("n3", "n3");
        catch_up(&pbft, "n3");
        pbft.cluster.kill("n4");
        pbft.run_ok("writer", "kv put a two");
        fs::remove_dir_all(pbft.cluster.data_dir("n4")).unwrap();
        pbft.start("n4", "n4");
        catch_up(&pbft, "n4");
        pbft.cluster.logs("n4").contains(WARNING)
    });
    assert!(is_reported, "{}", pbft.cluster.logs("n4"));
    for name in ["n1", "n2", "n3"] {
        assert!(!pbft.cluster.logs(name).contains(WARNING), "{name}");
    }
}

#[test]
fn watch_sees_put_and_expiry() {
    let pbft = RosterCluster::start_pbft();
    let revision = pbft.json("writer", "kv put lock/a mine --ttl 1s")["revision"].as_u64().unwrap();
    let mut command = pbft.command("reader", &format!("kv watch lock/ --prefix --from {revision}"));
    let mut watch =
        ChildKillGuard(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    pbft.cluster.eventually("all", "the key expires", || {
        (pbft.run("reader", "kv get lock/a").0.status.code() == Some(3)).then_some(())
    });
    let lines = BufReader::new(watch.0.stdout.take().unwrap()).lines().take(2);
    let expected =
        [format!("{revision}\tput\tlock/a\tmine"), format!("{}\tdelete\tlock/a", revision + 1)];
    assert_eq!(lines.map(Result::unwrap).collect::<Vec<_>>(), expected);
}

#[test]
fn reads_prefix_larger_than_one_response() {
    let pbft = RosterCluster::start_pbft();
    let value = vec![b'v'; 1 << 20];
    fs::write(pbft.path("value"), &value).unwrap();
    for number in 0..5 {
        let mut put = pbft.command("writer", &format!("kv put big/{number}"));
        assert!(
            put.stdin(fs::File::open(pbft.path("value")).unwrap())
                .output()
                .unwrap()
                .status
                .success()
        );
    }
    let read = pbft.run_ok("reader", "kv get big/ --prefix").stdout();
    let keys: Vec<&str> = read.lines().map(|line| line.split('\t').next().unwrap()).collect();
    assert_eq!(keys, ["big/0", "big/1", "big/2", "big/3", "big/4"]);
}

#[tokio::test]
async fn etcd_front_serves_unverified_reads() {
    let pbft = RosterCluster::start_pbft();
    pbft.run_ok("writer", "kv put shared yes");
    let channel = Endpoint::from_shared(pbft.cluster.client_url("n2")).unwrap().connect_lazy();
    let mut etcd = KvClient::new(channel.clone());
    let response =
        etcd.range(RangeRequest { key: "shared".into(), ..RangeRequest::default() }).await.unwrap();
    assert_eq!(response.metadata().get("synod-verified").unwrap(), "no");
    let listed = ClusterClient::new(channel).member_list(MemberListRequest::default()).await;
    assert!(
        listed.unwrap().get_ref().members.iter().all(|member| member.name.contains("unverified"))
    );
    assert_eq!(response.get_ref().kvs[0].value, "yes");
    let refused =
        etcd.put(PutRequest { key: "shared".into(), ..PutRequest::default() }).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::PermissionDenied, "{refused:?}");
}

#[test]
fn rejects_commands_that_trust_one_member() {
    let (pbft, home) = (RosterCluster::start_pbft(), TestHome::new());
    pbft.run_ok("writer", "kv put ready yes");
    home.manifest("app.toml", "app = 'refused'\n[service.web]\nrun = 'true'");
    let etcd = pbft.cluster.client_url("n1").replace("http", "etcd");
    for url in [pbft.cluster.store_url(), etcd] {
        let output = home.run(["up", "--detach", "--store", &url]);
        output.expect_code(1);
        output.expect_stderr("it runs PBFT");
        output.expect_stderr("synod kv --roster");
    }
    assert!(!home.data_dir().exists());
    let output = pbft.cluster.synod("n1", &["member", "remove", "n2"]);
    output.expect_code(1);
    output.expect_stderr("synod roster");
    let output = pbft.cluster.synod("n1", &["doctor"]);
    output.expect_code(2);
    output.expect_stderr("synod doctor --roster FILE");
    let second = "server --consensus pbft --roster roster.toml --signing-key n1.key --data-dir";
    let mut second = pbft.command("n1", second);
    let output = crate::home::CliOutput(second.arg(pbft.cluster.data_dir("n1")).output().unwrap());
    output.expect_code(4);
    output.expect_stderr("each member needs its own --data-dir [SYN-0003]");
}

/// Gets a receipt, stops every member, and verifies the receipt both intact and tampered with.
fn check_receipt(mut roster_cluster: RosterCluster) {
    let receipt = roster_cluster.run_ok("reader", "receipt get price").stdout();
    roster_cluster.cluster.names().iter().for_each(|name| roster_cluster.cluster.kill(name));
    fs::write(roster_cluster.path("receipt.json"), &receipt).unwrap();
    let verified = roster_cluster.json("nobody", "receipt verify receipt.json");
    assert!(verified["key"] == "price" && verified["value"] == "forty-two", "{verified}");
    assert!(verified["signers"].as_array().unwrap().len() >= 2, "{verified}");
    fs::write(roster_cluster.path("forged.json"), receipt.replace("forty-two", "forty-six"))
        .unwrap();
    let forged = roster_cluster.run("nobody", "receipt verify forged.json");
    forged.expect_code(1);
    assert_eq!(forged.stdout(), "");
    let others = RosterCluster::new(4);
    fs::write(others.path("receipt.json"), &receipt).unwrap();
    others.run("nobody", "receipt verify receipt.json").expect_code(1);
}

#[test]
fn pbft_receipt_verifies_offline() {
    let pbft = RosterCluster::start_pbft();
    pbft.run_ok("writer", "kv put price forty-two");
    check_receipt(pbft);
}

#[tokio::test]
async fn raft_receipt_verifies_offline() {
    let raft = RosterCluster::start_raft();
    crate::process_cluster::FailoverClient::new(&[raft.cluster.client_url("n1")])
        .put("price", "forty-two")
        .await;
    check_receipt(raft);
}

#[test]
fn evidence_verifies_offline() {
    let pbft = RosterCluster::new(4);
    let epochs = synod_pbft_client::read_roster(&pbft.path("roster.toml")).unwrap();
    let key = SigningKey::read(&pbft.path("n3.key")).unwrap();
    let signed = |digest| {
        let vote = PbftVote {
            phase: VotePhase::Prepare,
            epoch: Epoch::ZERO,
            view: View::new(2),
            sequence: Sequence::new(7),
            digest,
        };
        SignedVote {
            vote,
            voter: RosterMember::id_of("n3"),
            signature: Signer::sign(&key, &vote.hash(epochs.first().cluster)),
        }
    };
    let mut evidence = Evidence { first: signed(Hash([1; 32])), second: signed(Hash([2; 32])) };
    let write = |evidence: &Evidence| {
        fs::write(pbft.path("lie.json"), synod_pbft_client::evidence::to_json(evidence, &epochs))
    };
    write(&evidence).unwrap();
    let verified = pbft.json("nobody", "evidence verify lie.json");
    assert!(verified["member"] == "n3" && verified["position"] == 7, "{verified}");
    evidence.second.vote.digest = Hash([3; 32]);
    write(&evidence).unwrap();
    pbft.run("nobody", "evidence verify lie.json").expect_code(1);
    pbft.run("nobody", "evidence list").expect_code(5);
}

#[test]
fn roster_changes_under_write_load() {
    let mut pbft = RosterCluster::start_pbft();
    // The writer keeps the initial roster, and must discover every change by itself.
    fs::copy(pbft.path("roster.toml"), pbft.path("founders.toml")).unwrap();
    let (mut put, stop) = (
        pbft.command("writer", "kv put counter up --roster founders.toml"),
        AtomicBool::new(false),
    );
    let writes = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut writes = 0;
            while !stop.load(Ordering::Relaxed) {
                crate::home::CliOutput(put.output().unwrap()).expect_code(0);
                writes += 1;
            }
            writes
        });
        let changed = scope.spawn(|| change_members(&mut pbft)).join();
        stop.store(true, Ordering::Relaxed);
        changed.and(writer.join()).unwrap()
    });
    // Now the quorum needs both the new member and the new key.
    pbft.cluster.kill("n3");
    assert_eq!(pbft.json("reader", "kv get counter")["keys"][0]["version"], writes);
}

fn change_members(pbft: &mut RosterCluster) {
    let (key, host) = (pbft.keygen("n5"), pbft.cluster.address("n5"));
    let add = format!("roster add-member n5 --key {key} --peer {host}:2380 --client {host}:7979");
    pbft.run("writer", &add).expect_code(6);
    pbft.run_ok("n1", &add).expect_stderr("1 of 3 endorsements; the change is not in force yet");
    assert_eq!(pbft.json("nobody", "roster show")["endorsements"][0]["by"], json!(["n1"]));
    pbft.run_ok("n2", &add);
    pbft.run_ok("n3", &add).expect_stderr("3 of 3 endorsements; the change is in force");
    pbft.run_ok("n4", &add).expect_stderr("in force already");
    pbft.start_with_latest_roster("n5", "n5");

    let rekey = format!("roster set-key n2 --key {}", pbft.keygen("n2-new"));
    pbft.endorse(&["n1", "n3", "n4", "n5"], &rekey);
    pbft.cluster.eventually("n2", "the doctor finds its old key", || {
        pbft.findings()["members"].contains("n2 has no vote").then_some(())
    });
    pbft.cluster.stop("n2");
    pbft.start_with_latest_roster("n2", "n2-new");
    let old_key = pbft.run_ok("nobody", "keygen --show n2.key").stdout();
    let revert_output = pbft.run("n1", &format!("roster set-key n2 --key {}", old_key.trim()));
    revert_output.expect_code(4);
    revert_output.expect_stderr("was retired");

    pbft.endorse(&["n2-new", "n3", "n4", "n5"], "roster remove-member n1");
    pbft.run_ok("n1", "roster remove-member n1").expect_stderr("in force already");
    pbft.cluster.kill("n1");
}

#[test]
fn doctor_reports_shared_hosts_and_keys() {
    let pbft = RosterCluster::start_pbft();
    pbft.run_ok("writer", "kv put ready yes");
    let findings = pbft.cluster.eventually("all", "all members have caught up", || {
        Some(pbft.findings())
            .filter(|all| all["members"].starts_with("good") && all["view"].starts_with("good"))
    });
    let problems: Vec<&String> = findings.values().filter(|it| !it.starts_with("good")).collect();
    assert!(
        problems.len() == 1 && problems[0].contains("n1, n2, n3, n4 share the host localhost"),
        "{findings:#?}"
    );

    let key = |name| pbft.run_ok("nobody", &format!("keygen --show {name}.key")).stdout();
    let roster = fs::read_to_string(pbft.path("roster.toml")).unwrap();
    fs::write(pbft.path("twins.toml"), roster.replace(key("n2").trim(), key("n4").trim())).unwrap();
    let output = pbft.run("nobody", "doctor --roster twins.toml");
    output.expect_code(1);
    assert!(output.stdout().contains("n2, n4 have the same key"), "{}", output.stdout());
}

#[test]
fn console_shows_certificates_after_login() {
    let pbft = RosterCluster::start_pbft();
    pbft.run_ok("writer", "kv put ready yes");
    let mut command = pbft.command("nobody", "console");
    let mut console =
        ChildKillGuard(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    let link = ConsoleLink::find_in(
        &BufReader::new(console.0.stdout.take().unwrap()).lines().next().unwrap().unwrap(),
    );
    assert!(link.request("GET /", &[]).starts_with("HTTP/1.1 401"));
    let page = link.request("GET /", &[&link.open()]);
    let (_, commit) = page.split_once("Last commit").unwrap_or_else(|| panic!("{page}"));
    assert!(commit.matches("signer stand good").count() >= 3, "{page}");
}
