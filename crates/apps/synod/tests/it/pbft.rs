//! A PBFT store of four processes, as its operators and clients use it.

mod liar;
mod parties;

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

use crate::console::Link;
use crate::home::Home;
use parties::{Parties, Running};

#[test]
fn keygen_makes_a_private_file_once() {
    use std::os::unix::fs::PermissionsExt;
    let home = Home::new();
    let made = home.run(["keygen", "north.key"]);
    made.expect_code(0);
    made.expect_stderr(&format!("[member.north]\nkey = \"{}\"", made.stdout().trim()));
    assert_eq!(fs::metadata(home.path("north.key")).unwrap().permissions().mode() & 0o777, 0o600);
    home.run(["keygen", "north.key"]).expect_code(4);
    assert_eq!(home.run(["keygen", "north.key", "--show"]).stdout(), made.stdout());
}

#[test]
fn answers_are_vouched_for_and_outlive_the_primary() {
    let mut parties = Parties::started();
    let put = parties.done("writer", "kv put a/1 one");
    put.expect_stderr("verified by n");
    assert!(!put.stderr().contains("WARNING"), "{}", put.stderr());
    let binary = b"\xff\x1b[2Jtwo\n";
    fs::write(parties.path("value"), binary).unwrap();
    let mut from_stdin = parties.command("writer", "kv put a/2");
    assert!(
        from_stdin
            .stdin(fs::File::open(parties.path("value")).unwrap())
            .output()
            .unwrap()
            .status
            .success()
    );
    assert_eq!(parties.done("reader", "kv get a/2").0.stdout, binary);
    assert_eq!(
        parties.done("reader", "kv get a/ --prefix").stdout(),
        "a/1\tone\na/2\t\\xff\\u{1b}[2Jtwo\\n\n"
    );
    parties.run("reader", "kv get b").expect_code(3);
    parties.run("reader", "kv put b 1").expect_code(6);
    parties.keygen("stranger");
    parties.run("stranger", "kv get a/1").expect_code(6);
    parties.run("nobody", "evidence get n9").expect_stderr("there is no member n9");
    let secret = fs::read(parties.path("stranger.key")).unwrap();
    parties.run("nobody", "roster export stranger.key").expect_code(4);
    assert_eq!(fs::read(parties.path("stranger.key")).unwrap(), secret);

    let shown = parties.json("reader", "roster show");
    assert_eq!(shown["members"][0]["id"], RosterMember::id_of("n1").to_string());
    let primary = shown["primary"].as_str().unwrap();
    parties.fleet.kill(primary);
    assert_eq!(parties.json("writer", "kv delete a/2")["deleted"], 1);
    let got = parties.json("reader", "kv get a/1");
    let vouchers = got["vouchers"].as_array().unwrap();
    assert!(
        got["keys"][0]["value"] == "one"
            && vouchers.len() >= 2
            && !vouchers.contains(&json!(primary)),
        "{got}"
    );
    let findings = parties.findings();
    assert!(
        findings["members"].starts_with(&format!("warning: {primary} is silent")),
        "{findings:#?}"
    );
    assert!(findings["quorum"].contains("no margin is left"), "{findings:#?}");

    let (key, host) = (parties.keygen("n5"), parties.fleet.address("n5"));
    let add = format!("roster add-member n5 --key {key} --peer {host}:2380 --client {host}:7979");
    let survivor = if primary == "n1" { "n2" } else { "n1" };
    let refused = parties.run(survivor, &add);
    refused.expect_code(4);
    refused.expect_stderr(&format!("{primary} does not answer"));
    parties.done(survivor, &format!("{add} --force")).expect_stderr("1 of 3 endorsements");
}

#[test]
fn a_member_on_an_empty_directory_reports_that_its_key_has_voted() {
    const WARNING: &str = "its key has voted before";
    let mut parties = Parties::started();
    let catch_up = |parties: &Parties, name| {
        let applied = |name| parties.fleet.status(name)?["applied"].as_u64();
        parties.fleet.eventually(name, "it has caught up", || {
            (applied(name)? >= applied("n1")?).then_some(())
        });
    };
    // A view change can replace the certificates that n4 has signed, and then nothing proves the reuse.
    let is_reported = (0..5).any(|_| {
        // Without n3, every certificate needs the signature of n4.
        parties.fleet.kill("n3");
        parties.done("writer", "kv put a one");
        parties.start("n3", "n3");
        catch_up(&parties, "n3");
        parties.fleet.kill("n4");
        parties.done("writer", "kv put a two");
        fs::remove_dir_all(parties.fleet.data_dir("n4")).unwrap();
        parties.start("n4", "n4");
        catch_up(&parties, "n4");
        parties.fleet.told("n4").contains(WARNING)
    });
    assert!(is_reported, "{}", parties.fleet.told("n4"));
    for name in ["n1", "n2", "n3"] {
        assert!(!parties.fleet.told(name).contains(WARNING), "{name}");
    }
}

#[test]
fn a_watch_sees_a_key_come_and_expire() {
    let parties = Parties::started();
    let revision =
        parties.json("writer", "kv put lock/a mine --ttl 1s")["revision"].as_u64().unwrap();
    let mut command =
        parties.command("reader", &format!("kv watch lock/ --prefix --from {revision}"));
    let mut watch = Running(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    parties.fleet.eventually("all", "the key expires", || {
        (parties.run("reader", "kv get lock/a").0.status.code() == Some(3)).then_some(())
    });
    let lines = BufReader::new(watch.0.stdout.take().unwrap()).lines().take(2);
    let expected =
        [format!("{revision}\tput\tlock/a\tmine"), format!("{}\tdelete\tlock/a", revision + 1)];
    assert_eq!(lines.map(Result::unwrap).collect::<Vec<_>>(), expected);
}

#[test]
fn a_prefix_is_read_whole_though_no_answer_holds_it() {
    let parties = Parties::started();
    let value = vec![b'v'; 1 << 20];
    fs::write(parties.path("value"), &value).unwrap();
    for number in 0..5 {
        let mut put = parties.command("writer", &format!("kv put big/{number}"));
        assert!(
            put.stdin(fs::File::open(parties.path("value")).unwrap())
                .output()
                .unwrap()
                .status
                .success()
        );
    }
    let read = parties.done("reader", "kv get big/ --prefix").stdout();
    let keys: Vec<&str> = read.lines().map(|line| line.split('\t').next().unwrap()).collect();
    assert_eq!(keys, ["big/0", "big/1", "big/2", "big/3", "big/4"]);
}

#[tokio::test]
async fn the_etcd_front_serves_the_same_keys_unverified() {
    let parties = Parties::started();
    parties.done("writer", "kv put shared yes");
    let channel = Endpoint::from_shared(parties.fleet.client_url("n2")).unwrap().connect_lazy();
    let mut etcd = KvClient::new(channel.clone());
    let answer =
        etcd.range(RangeRequest { key: "shared".into(), ..RangeRequest::default() }).await.unwrap();
    assert_eq!(answer.metadata().get("synod-verified").unwrap(), "no");
    let listed = ClusterClient::new(channel).member_list(MemberListRequest::default()).await;
    assert!(
        listed.unwrap().get_ref().members.iter().all(|member| member.name.contains("unverified"))
    );
    assert_eq!(answer.get_ref().kvs[0].value, "yes");
    let refused =
        etcd.put(PutRequest { key: "shared".into(), ..PutRequest::default() }).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::PermissionDenied, "{refused:?}");
}

#[test]
fn commands_that_would_believe_one_member_are_refused() {
    let (parties, home) = (Parties::started(), Home::new());
    parties.done("writer", "kv put ready yes");
    home.manifest("app.toml", "app = 'refused'\n[service.web]\nrun = 'true'");
    let etcd = parties.fleet.client_url("n1").replace("http", "etcd");
    for url in [parties.fleet.store_url(), etcd] {
        let ran = home.run(["up", "--detach", "--store", &url]);
        ran.expect_code(1);
        ran.expect_stderr("it runs PBFT");
        ran.expect_stderr("synod kv --roster");
    }
    assert!(!home.data_dir().exists());
    let ran = parties.fleet.synod("n1", &["member", "remove", "n2"]);
    ran.expect_code(1);
    ran.expect_stderr("synod roster");
    let ran = parties.fleet.synod("n1", &["doctor"]);
    ran.expect_code(2);
    ran.expect_stderr("synod doctor --roster FILE");
    let second = "server --consensus pbft --roster roster.toml --signing-key n1.key --data-dir";
    let mut second = parties.command("n1", second);
    let ran = crate::home::Ran(second.arg(parties.fleet.data_dir("n1")).output().unwrap());
    ran.expect_code(4);
    ran.expect_stderr("each member needs its own --data-dir [SYN-0003]");
}

/// Gets a receipt, stops every member, and verifies it whole and after tampering.
fn check_receipt(mut parties: Parties) {
    let receipt = parties.done("reader", "receipt get price").stdout();
    parties.fleet.names().iter().for_each(|name| parties.fleet.kill(name));
    fs::write(parties.path("receipt.json"), &receipt).unwrap();
    let verified = parties.json("nobody", "receipt verify receipt.json");
    assert!(verified["key"] == "price" && verified["value"] == "forty-two", "{verified}");
    assert!(verified["signers"].as_array().unwrap().len() >= 2, "{verified}");
    fs::write(parties.path("forged.json"), receipt.replace("forty-two", "forty-six")).unwrap();
    let forged = parties.run("nobody", "receipt verify forged.json");
    forged.expect_code(1);
    assert_eq!(forged.stdout(), "");
    let others = Parties::founded(4);
    fs::write(others.path("receipt.json"), &receipt).unwrap();
    others.run("nobody", "receipt verify receipt.json").expect_code(1);
}

#[test]
fn a_receipt_of_pbft_holds_offline_until_it_is_changed() {
    let parties = Parties::started();
    parties.done("writer", "kv put price forty-two");
    check_receipt(parties);
}

#[tokio::test]
async fn a_receipt_of_raft_holds_offline_until_it_is_changed() {
    let parties = Parties::under_raft();
    crate::fleet::Etcd::new(&[parties.fleet.client_url("n1")]).put("price", "forty-two").await;
    check_receipt(parties);
}

#[test]
fn evidence_convicts_offline_until_it_is_changed() {
    let parties = Parties::founded(4);
    let epochs = synod_pbft_client::read_roster(&parties.path("roster.toml")).unwrap();
    let key = SigningKey::read(&parties.path("n3.key")).unwrap();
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
        fs::write(parties.path("lie.json"), synod_pbft_client::evidence::to_json(evidence, &epochs))
    };
    write(&evidence).unwrap();
    let convicted = parties.json("nobody", "evidence verify lie.json");
    assert!(convicted["member"] == "n3" && convicted["position"] == 7, "{convicted}");
    evidence.second.vote.digest = Hash([3; 32]);
    write(&evidence).unwrap();
    parties.run("nobody", "evidence verify lie.json").expect_code(1);
    parties.run("nobody", "evidence list").expect_code(5);
}

#[test]
fn members_come_change_keys_and_go_while_writes_go_on() {
    let mut parties = Parties::started();
    // The writer keeps the founders' file, and has to learn every change by itself.
    fs::copy(parties.path("roster.toml"), parties.path("founders.toml")).unwrap();
    let (mut put, is_over) = (
        parties.command("writer", "kv put counter up --roster founders.toml"),
        AtomicBool::new(false),
    );
    let writes = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut writes = 0;
            while !is_over.load(Ordering::Relaxed) {
                crate::home::Ran(put.output().unwrap()).expect_code(0);
                writes += 1;
            }
            writes
        });
        let changed = scope.spawn(|| change_members(&mut parties)).join();
        is_over.store(true, Ordering::Relaxed);
        changed.and(writer.join()).unwrap()
    });
    // Now the quorum needs both the new member and the new key.
    parties.fleet.kill("n3");
    assert_eq!(parties.json("reader", "kv get counter")["keys"][0]["version"], writes);
}

fn change_members(parties: &mut Parties) {
    let (key, host) = (parties.keygen("n5"), parties.fleet.address("n5"));
    let add = format!("roster add-member n5 --key {key} --peer {host}:2380 --client {host}:7979");
    parties.run("writer", &add).expect_code(6);
    parties.done("n1", &add).expect_stderr("1 of 3 endorsements; the change is not in force yet");
    assert_eq!(parties.json("nobody", "roster show")["endorsements"][0]["by"], json!(["n1"]));
    parties.done("n2", &add);
    parties.done("n3", &add).expect_stderr("3 of 3 endorsements; the change is in force");
    parties.done("n4", &add).expect_stderr("in force already");
    parties.start_anew("n5", "n5");

    let rekey = format!("roster set-key n2 --key {}", parties.keygen("n2-new"));
    parties.endorse(&["n1", "n3", "n4", "n5"], &rekey);
    parties.fleet.eventually("n2", "the doctor finds its old key", || {
        parties.findings()["members"].contains("n2 has no vote").then_some(())
    });
    parties.fleet.stop("n2");
    parties.start_anew("n2", "n2-new");
    let old = parties.done("nobody", "keygen --show n2.key").stdout();
    let back = parties.run("n1", &format!("roster set-key n2 --key {}", old.trim()));
    back.expect_code(4);
    back.expect_stderr("was retired");

    parties.endorse(&["n2-new", "n3", "n4", "n5"], "roster remove-member n1");
    parties.done("n1", "roster remove-member n1").expect_stderr("in force already");
    parties.fleet.kill("n1");
}

#[test]
fn the_doctor_names_what_members_share() {
    let parties = Parties::started();
    parties.done("writer", "kv put ready yes");
    let findings = parties.fleet.eventually("all", "all keep up", || {
        Some(parties.findings())
            .filter(|all| all["members"].starts_with("good") && all["view"].starts_with("good"))
    });
    let troubles: Vec<&String> = findings.values().filter(|it| !it.starts_with("good")).collect();
    assert!(
        troubles.len() == 1 && troubles[0].contains("n1, n2, n3, n4 share the host localhost"),
        "{findings:#?}"
    );

    let key = |name| parties.done("nobody", &format!("keygen --show {name}.key")).stdout();
    let roster = fs::read_to_string(parties.path("roster.toml")).unwrap();
    fs::write(parties.path("twins.toml"), roster.replace(key("n2").trim(), key("n4").trim()))
        .unwrap();
    let ran = parties.run("nobody", "doctor --roster twins.toml");
    ran.expect_code(1);
    assert!(ran.stdout().contains("n2, n4 have the same key"), "{}", ran.stdout());
}

#[test]
fn the_console_shows_certificates_to_a_browser_that_is_signed_in() {
    let parties = Parties::started();
    parties.done("writer", "kv put ready yes");
    let mut command = parties.command("nobody", "console");
    let mut console =
        Running(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    let link = Link::within(
        &BufReader::new(console.0.stdout.take().unwrap()).lines().next().unwrap().unwrap(),
    );
    assert!(link.ask("GET /", &[]).starts_with("HTTP/1.1 401"));
    let page = link.ask("GET /", &[&link.open()]);
    let (_, commit) = page.split_once("Last commit").unwrap_or_else(|| panic!("{page}"));
    assert!(commit.matches("signer stand good").count() >= 3, "{page}");
}
