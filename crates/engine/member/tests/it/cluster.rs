//! Several members in one process, with real disks and sockets.

mod divergence;

use std::collections::BTreeMap;
use std::time::Duration;

use synod_member::{
    Announcement, Beginning, InitialCluster, JoinFailure, JoinRequest, Member, MemberCluster,
    MemberStore, Network, Options, join,
};
use synod_net::Security;
use synod_store::{
    Append, ChangeError, Cluster as _, Consistency, Error, LeaseId, MemberId, MemberInfo,
    NewMember, Op, Revision, SYNOD, Store, StreamRecord, Txn,
};

use crate::subject::{options, put, value};

const DEADLINE: Duration = Duration::from_secs(60);

/// Members by name, and their directories.
struct Cluster {
    directory: tempfile::TempDir,
    /// All of 127.0.0.0/8 is this machine, so clusters need not share its ports.
    network: [u8; 2],
    /// What the release of members started from now on understands.
    feature_level: u32,
    members: BTreeMap<String, Member>,
}

impl Cluster {
    /// A new cluster of n1, n2 and so on.
    fn new(members: usize) -> Self {
        Self::starting(members, members)
    }

    /// The same, of which only the first few are started.
    fn starting(started: usize, members: usize) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let [high, low] = synod_sys::random::bytes::<2>().unwrap();
        let network = [high.max(1), low];
        let mut cluster = Self { directory, network, feature_level: 1, members: BTreeMap::new() };
        let initial = cluster.initial(members);
        for name in (1..=started).map(|number| format!("n{number}")) {
            cluster.start(&name, Some(initial.beginning(&name).unwrap()));
        }
        cluster
    }

    /// What n1, n2 and so on are told when they found the cluster.
    fn initial(&self, members: usize) -> InitialCluster {
        let names = (1..=members).map(|number| format!("n{number}"));
        let pairs: Vec<String> = names.map(|name| format!("{name}={}", self.url(&name))).collect();
        InitialCluster::parse("test", &pairs.join(",")).unwrap()
    }

    /// Starts a member; one that was there before needs no beginning.
    fn start(&mut self, name: &str, beginning: Option<Beginning>) {
        let member = Member::open(self.options(name, beginning)).unwrap();
        member.announce(Announcement {
            name: name.to_owned(),
            peer_urls: vec![self.url(name)],
            client_urls: vec![format!("http://{name}:2379")],
            ..Announcement::default()
        });
        self.members.insert(name.to_owned(), member);
    }

    fn options(&self, name: &str, beginning: Option<Beginning>) -> Options {
        let mut options = options(&self.path(name));
        options.beginning = beginning;
        options.network = Some(Network {
            listen: self.address(name).parse().unwrap(),
            security: Security::LoopbackOnly,
            authority: None,
        });
        options.replica.feature_level = self.feature_level;
        options.replica.raft.election_timeout = Duration::from_millis(500);
        options.replica.raft.heartbeat_interval = Duration::from_millis(50);
        options.replica.raft.retained_bytes_max = 64 << 10;
        options
    }

    async fn stop(&mut self, name: &str) {
        self.members.remove(name).unwrap().shutdown().await;
    }

    fn path(&self, name: &str) -> std::path::PathBuf {
        let path = self.directory.path().join(name);
        std::fs::create_dir_all(&path).unwrap();
        path
    }

    fn address(&self, name: &str) -> String {
        let ([high, low], number) = (self.network, name.trim_start_matches('n'));
        format!("127.{high}.{low}.{number}:2380")
    }

    fn url(&self, name: &str) -> String {
        format!("http://{}", self.address(name))
    }

    fn id(&self, name: &str) -> MemberId {
        self.members[name].identity().member
    }

    fn store(&self, name: &str) -> MemberStore {
        self.members[name].store()
    }

    fn port(&self, name: &str) -> MemberCluster {
        self.members[name].cluster()
    }

    /// The name of the member that leads, once a member says so.
    async fn leader(&self) -> String {
        eventually("someone leads", async || {
            for (name, member) in &self.members {
                let status = member.cluster().status().await.unwrap();
                if status.leader == Some(status.id) {
                    return Some(name.clone());
                }
            }
            None
        })
        .await
    }

    async fn follower(&self) -> String {
        let leader = self.leader().await;
        self.members.keys().find(|name| **name != leader).unwrap().clone()
    }

    /// Writes through whoever leads, until it is done; a refusal did nothing.
    async fn write(&self, key: &str, text: &str) -> Revision {
        eventually("a write is taken", async || {
            let leader = self.leader().await;
            match put(&self.store(&leader), key, text).await {
                Ok(revision) => Some(revision),
                Err(Error::Busy | Error::Unknown { .. }) => None,
                Err(error) => panic!("{error}"),
            }
        })
        .await
    }

    /// Waits until all members have applied the same, and compares their states.
    async fn converge(&self) {
        eventually("the members are level", async || {
            let mut states = Vec::new();
            for member in self.members.values() {
                let status = member.cluster().status().await.unwrap();
                states.push((status.applied, status.digest));
            }
            let is_level = states.windows(2).all(|pair| pair[0].0 == pair[1].0);
            is_level
                .then(|| assert!(states.windows(2).all(|pair| pair[0] == pair[1]), "{states:?}"))
        })
        .await;
    }
}

/// Asks again until there is an answer.
async fn eventually<T>(what: &str, mut ask: impl AsyncFnMut() -> Option<T>) -> T {
    let answer = async {
        loop {
            if let Some(answer) = ask().await {
                return answer;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(DEADLINE, answer).await.unwrap_or_else(|_| panic!("never: {what}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn what_one_member_acknowledges_all_have() {
    let cluster = Cluster::new(3);
    for n in 0..50 {
        cluster.write(&format!("key-{n}"), "value").await;
    }
    cluster.converge().await;
    for name in cluster.members.keys() {
        assert_eq!(value(&cluster.store(name), "key-49").await.as_deref(), Some("value"), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_know_each_other_by_name_and_address() {
    let cluster = Cluster::new(3);
    let infos = eventually("all have announced themselves", async || {
        let infos = cluster.port("n2").members(Consistency::Linearizable).await.ok()?;
        infos.iter().all(|info| !info.name.is_empty()).then_some(infos)
    })
    .await;
    let mut expected: Vec<MemberInfo> = cluster
        .members
        .keys()
        .map(|name| MemberInfo {
            id: cluster.id(name),
            name: name.clone(),
            peer_urls: vec![cluster.url(name)],
            client_urls: vec![format!("http://{name}:2379")],
            is_learner: false,
        })
        .collect();
    expected.sort_by_key(|info| info.id);
    assert_eq!(infos, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_are_renewed_through_any_member() {
    let cluster = Cluster::new(3);
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let lease = LeaseId::new(7);
    let store = cluster.store(&leader);
    eventually("a lease is granted", async || {
        store.lease_grant(Some(lease), Duration::from_secs(60)).await.ok()
    })
    .await;
    let status = cluster.store(&follower).lease_keep_alive(lease).await.unwrap();
    assert_eq!((status.id, status.ttl), (lease, Duration::from_secs(60)));
    let missing = cluster.store(&follower).lease_status(LeaseId::new(8)).await;
    assert!(matches!(missing, Err(Error::Refused(_))), "{missing:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_goes_where_it_is_sent_and_leaves_a_member_that_stops() {
    let mut cluster = Cluster::new(3);
    let heir = cluster.follower().await;
    // Asked of the one that is to have it, which has to ask the leader.
    let to = cluster.port(&heir).transfer_leadership(Some(cluster.id(&heir))).await.unwrap();
    assert_eq!(to, cluster.id(&heir));
    assert_eq!(cluster.leader().await, heir);
    let unknown = MemberId::new(1);
    let refused = cluster.port(&heir).transfer_leadership(Some(unknown)).await;
    assert!(
        matches!(refused, Err(ChangeError::MemberNotFound(id)) if id == unknown),
        "{refused:?}"
    );
    cluster.stop(&heir).await;
    assert_ne!(cluster.leader().await, heir);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_away_catches_up() {
    let mut cluster = Cluster::new(3);
    let away = cluster.follower().await;
    cluster.stop(&away).await;
    let body = "x".repeat(1000);
    for n in 0..300 {
        cluster.write(&format!("key-{n}"), &body).await;
    }
    // So much was written that the log does not reach back that far any more.
    cluster.start(&away, None);
    cluster.converge().await;
    assert_eq!(value(&cluster.store(&away), "key-299").await, Some(body));
}

#[tokio::test(flavor = "multi_thread")]
async fn all_members_at_once_find_each_other_after_a_restart() {
    let mut cluster = Cluster::new(3);
    cluster.write("key", "value").await;
    let names: Vec<String> = cluster.members.keys().cloned().collect();
    for name in &names {
        cluster.stop(name).await;
    }
    for name in &names {
        cluster.start(name, None);
    }
    let leader = cluster.leader().await;
    eventually("it can be read", async || {
        let range =
            synod_store::RangeRequest::new(synod_store::SYNOD, synod_store::KeyRange::key("key"));
        let store = cluster.store(&leader);
        let range = store.range(range, Consistency::Linearizable).await.ok()?;
        (range.count == 1).then_some(())
    })
    .await;
}

/// They have their old ids, but nobody is left who knows what was promised under them.
#[tokio::test(flavor = "multi_thread")]
async fn members_that_all_lost_their_disks_begin_a_new_cluster() {
    let mut cluster = Cluster::new(3);
    cluster.write("key", "value").await;
    let ids: Vec<MemberId> = ["n1", "n2", "n3"].iter().map(|name| cluster.id(name)).collect();
    for name in ["n1", "n2", "n3"] {
        cluster.stop(name).await;
        std::fs::remove_dir_all(cluster.path(name)).unwrap();
    }
    let initial = cluster.initial(3);
    for (name, id) in ["n1", "n2", "n3"].iter().zip(ids) {
        cluster.start(name, Some(initial.beginning(name).unwrap()));
        assert_eq!(cluster.id(name), id);
    }
    cluster.write("other", "value").await;
    cluster.converge().await;
    assert_eq!(value(&cluster.store("n1"), "key").await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_replaced_by_another() {
    let mut cluster = Cluster::new(3);
    let gone = cluster.follower().await;
    let leader = cluster.leader().await;
    let body = "x".repeat(1000);
    for n in 0..300 {
        cluster.write(&format!("key-{n}"), &body).await;
    }
    let gone_id = cluster.id(&gone);
    cluster.stop(&gone).await;
    let asked = cluster.follower().await;
    eventually("the removal is taken", async || {
        match cluster.port(&asked).remove_member(gone_id).await {
            Ok(()) => Some(()),
            Err(ChangeError::Busy) => None,
            Err(error) => panic!("{error}"),
        }
    })
    .await;
    let again = cluster.port(&asked).remove_member(gone_id).await;
    assert!(matches!(again, Err(ChangeError::MemberNotFound(_))), "{again:?}");

    let port = cluster.port(&asked);
    let taken = NewMember { peer_urls: vec![cluster.url(&leader)], is_learner: false };
    let refused = port.add_member(taken).await;
    assert!(matches!(refused, Err(ChangeError::PeerUrlExists(_))), "{refused:?}");
    let new = NewMember { peer_urls: vec![cluster.url("n4")], is_learner: false };
    let added = port.add_member(new).await.unwrap();
    assert_eq!((added.peer_urls.clone(), added.is_learner), (vec![cluster.url("n4")], true));
    let second = NewMember { peer_urls: vec![cluster.url("n5")], is_learner: true };
    let refused = port.add_member(second).await;
    assert!(matches!(refused, Err(ChangeError::TooManyLearners(1))), "{refused:?}");

    let request = JoinRequest {
        peer_urls: vec![cluster.url("n4")],
        token: None,
        hosts: None,
        may_add: false,
        feature_level: cluster.feature_level,
        is_open: false,
    };
    let (beginning, credentials) = join(&cluster.address(&asked), request).await.unwrap();
    assert_eq!((beginning.identity().member, credentials.is_none()), (added.id, true));
    cluster.start("n4", Some(beginning));
    eventually("it has caught up and votes", async || {
        let status = cluster.port("n4").status().await.unwrap();
        (!status.is_learner).then_some(())
    })
    .await;
    cluster.converge().await;
}

/// No leader has a word for it any more, so it would wait for a quorum for ever.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_member_hears_of_it_and_stops_for_good() {
    let mut cluster = Cluster::new(4);
    for is_up in [true, false] {
        let gone = cluster.follower().await;
        let id = cluster.id(&gone);
        if !is_up {
            cluster.stop(&gone).await;
        }
        let leader = cluster.leader().await;
        eventually("the removal is taken", async || {
            match cluster.port(&leader).remove_member(id).await {
                Ok(()) => Some(()),
                Err(ChangeError::Busy) => None,
                Err(error) => panic!("{error}"),
            }
        })
        .await;
        if !is_up {
            cluster.start(&gone, None);
        }
        let stopped = tokio::time::timeout(DEADLINE, cluster.members[&gone].stopped()).await;
        let reason = stopped.expect("it stops");
        assert!(reason.contains(&format!("member {id} was removed from the cluster")), "{reason}");
        cluster.stop(&gone).await;
        let again = Member::open(cluster.options(&gone, None)).expect_err("it is over");
        assert!(format!("{again:?}").contains("Removed"), "{again:?}");
    }
    cluster.write("key", "value").await;
}

impl Cluster {
    /// Changes the number by which a member that is down knows each other one, and makes its own what it
    /// was before others told it that it is none any more.
    fn forge_incarnations(&self, name: &str, own: &str) {
        let file = self.path(name).join("data/incarnations");
        let text = std::fs::read_to_string(&file).unwrap();
        let forge = |line: &str| match line.split_once(' ') {
            Some((id, _)) if own.starts_with(id) => format!("{own}\n"),
            Some((id, met)) => {
                let met = u64::from_str_radix(met, 16).unwrap().wrapping_add(5);
                format!("{id} {met:016x}\n")
            }
            None => panic!("{line:?} is no member and its incarnation"),
        };
        std::fs::write(&file, text.lines().map(forge).collect::<String>()).unwrap();
    }

    /// The line of a member's own incarnation.
    fn own_incarnation(&self, name: &str) -> String {
        let text = std::fs::read_to_string(self.path(name).join("data/incarnations")).unwrap();
        let id = self.id(name).to_string();
        text.lines().find(|line| line.starts_with(&id)).expect("it has one").to_owned()
    }

    /// Waits until each member knows all others.
    async fn meet(&self) {
        let has_met_all = |name: &String| {
            let known = std::fs::read_to_string(self.path(name).join("data/incarnations")).unwrap();
            known.lines().count() == self.members.len()
        };
        eventually("all have met", async || self.members.keys().all(has_met_all).then_some(()))
            .await;
    }
}

/// It says that each of the others is not the one that it has met, and that it was removed itself counts
/// first.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_member_with_an_edited_directory_stops_nobody_but_itself() {
    let mut cluster = Cluster::new(4);
    cluster.meet().await;
    let gone = cluster.follower().await;
    let (id, own) = (cluster.id(&gone), cluster.own_incarnation(&gone));
    let leader = cluster.leader().await;
    eventually("the removal is taken", async || {
        match cluster.port(&leader).remove_member(id).await {
            Ok(()) => Some(()),
            Err(ChangeError::Busy) => None,
            Err(error) => panic!("{error}"),
        }
    })
    .await;
    for _ in 0..2 {
        let stopped = tokio::time::timeout(DEADLINE, cluster.members[&gone].stopped()).await;
        let reason = stopped.expect("it stops");
        assert!(reason.contains(&format!("member {id} was removed from the cluster")), "{reason}");
        cluster.stop(&gone).await;
        cluster.forge_incarnations(&gone, &own);
        cluster.start(&gone, None);
    }
    cluster.stop(&gone).await;
    cluster.write("key", "value").await;
    cluster.converge().await;
    for name in cluster.members.keys().cloned().collect::<Vec<_>>() {
        cluster.stop(&name).await;
        cluster.start(&name, None);
    }
    cluster.write("key", "again").await;
}

/// Two with one identity would vote twice.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_running_members_directory_does_not_start() {
    let cluster = Cluster::new(3);
    let (one, copy) = (cluster.follower().await, cluster.path("n4").join("data"));
    let file = cluster.path(&one).join("data/peers.json");
    let id = cluster.id(&one).to_string();
    cluster.write("key", "value").await;
    eventually("it has noted its own address", async || {
        std::fs::read_to_string(&file).unwrap().contains(&id).then_some(())
    })
    .await;
    std::fs::create_dir_all(&copy).unwrap();
    for entry in std::fs::read_dir(cluster.path(&one).join("data")).unwrap() {
        let from = entry.unwrap().path();
        // The log goes on meanwhile; a copy that misses some of it is one, too.
        let _ = std::fs::copy(&from, copy.join(from.file_name().unwrap()));
    }
    let refused = Member::open(cluster.options("n4", None)).expect_err("it is a copy");
    assert!(refused.to_string().contains("runs already"), "{refused}");
}

/// What it says of the others is said by one member alone.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_takes_all_others_for_strangers_stops_none_of_them() {
    let mut cluster = Cluster::new(3);
    cluster.meet().await;
    let wrong = cluster.follower().await;
    let own = cluster.own_incarnation(&wrong);
    cluster.stop(&wrong).await;
    cluster.forge_incarnations(&wrong, &own);
    cluster.start(&wrong, None);
    // It connects within two seconds, if at all, and is heard then.
    let later = tokio::time::Instant::now() + Duration::from_secs(5);
    while tokio::time::Instant::now() < later {
        cluster.write("key", "value").await;
    }
    cluster.stop(&wrong).await;
    cluster.write("key", "value").await;
    cluster.converge().await;
}

/// What is noted of a removal that was then refused, or of an addition that has not arrived, is no removal.
#[tokio::test(flavor = "multi_thread")]
async fn who_was_nearly_removed_stays() {
    let mut cluster = Cluster::new(3);
    let stays = cluster.follower().await;
    cluster.write(&format!("members/removed/{}", cluster.id(&stays)), "").await;
    cluster.converge().await;
    cluster.stop(&stays).await;
    cluster.start(&stays, None);
    cluster.write("key", "value").await;
    cluster.converge().await;
    assert_eq!(value(&cluster.store(&stays), "key").await.as_deref(), Some("value"));
}

/// E17, etcd #21694 and #21667: a new address made a voter of a learner, in the list at least; and
/// no member could be added while another was down.
#[tokio::test(flavor = "multi_thread")]
async fn a_learner_comes_while_a_voter_is_down_and_stays_one_under_another_address() {
    let cluster = Cluster::starting(2, 3);
    let port = cluster.port(&cluster.leader().await);
    let added = eventually("a learner is added", async || {
        let new = NewMember { peer_urls: vec![cluster.url("n4")], is_learner: true };
        match port.add_member(new).await {
            Ok(added) => Some(added),
            Err(ChangeError::Busy | ChangeError::NotLeader) => None,
            Err(error) => panic!("{error}"),
        }
    })
    .await;
    port.update_member(added.id, vec![cluster.url("n5")]).await.unwrap();
    let members = port.members(Consistency::Linearizable).await.unwrap();
    let learner = members.iter().find(|info| info.id == added.id).expect("it is listed");
    assert_eq!((learner.is_learner, &learner.peer_urls), (true, &vec![cluster.url("n5")]));
    assert_eq!(members.iter().filter(|info| info.is_learner).count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_would_cost_the_quorum_is_refused() {
    let cluster = Cluster::starting(2, 3);
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    eventually("the removal of the one that is up is refused", async || {
        match cluster.port(&leader).remove_member(cluster.id(&follower)).await {
            Err(ChangeError::QuorumAtRisk) => Some(()),
            Err(ChangeError::Busy) => None,
            outcome => panic!("{outcome:?}"),
        }
    })
    .await;
    let members = cluster.port(&leader).members(Consistency::Linearizable).await.unwrap();
    let up = [cluster.id(&leader), cluster.id(&follower)];
    let down = members.into_iter().find(|info| !up.contains(&info.id)).unwrap();
    cluster.port(&leader).remove_member(down.id).await.unwrap();
}

/// Who joins must ask again then, and not give up.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_without_a_quorum_lets_nobody_in_for_now() {
    let cluster = Cluster::starting(1, 3);
    let peer_urls = vec![cluster.url("n4")];
    let request = JoinRequest {
        peer_urls,
        token: None,
        hosts: None,
        may_add: true,
        is_open: false,
        feature_level: cluster.feature_level,
    };
    let refused = join(&cluster.address("n1"), request).await.map(drop);
    assert!(matches!(refused, Err(JoinFailure::Busy(_))), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_handed_out_whole() {
    let directory = tempfile::tempdir().unwrap();
    let member = crate::subject::open(directory.path());
    put(&member.store(), "key", &"x".repeat(600_000)).await.unwrap();
    let mut snapshot = member.cluster().snapshot().await.unwrap();
    let mut bytes = 0;
    while let Some(part) = snapshot.parts.recv().await {
        bytes += part.unwrap().len() as u64;
    }
    assert!(bytes > 600_000);
    assert_eq!(bytes, snapshot.len);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_voter_stays() {
    let directory = tempfile::tempdir().unwrap();
    let member = crate::subject::open(directory.path());
    let id = member.identity().member;
    let refused = member.cluster().remove_member(id).await;
    assert!(matches!(refused, Err(ChangeError::QuorumAtRisk)), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn features_are_used_once_all_voters_have_them() {
    let mut cluster = Cluster::new(3);
    cluster.feature_level = 2;
    for name in ["n1", "n2", "n3"] {
        cluster.stop(name).await;
        cluster.start(name, None);
    }
    // An old release that came back before the cluster has moved would keep it from moving.
    eventually("the level has risen", async || {
        let status = cluster.members["n1"].cluster().status().await.ok()?;
        (status.feature_level == 2).then_some(())
    })
    .await;
    cluster.feature_level = 1;
    let reason = eventually("an old release is refused", async || {
        cluster.stop("n1").await;
        let mut options = cluster.options("n1", None);
        options.replica.raft.request_timeout = Duration::from_millis(500);
        let old = match Member::open(options) {
            Ok(old) => old,
            Err(error) => return Some(format!("{:?}", error)),
        };
        let reason = tokio::time::timeout(Duration::from_secs(2), old.stopped()).await.ok();
        cluster.members.insert("n1".into(), old);
        reason
    })
    .await;
    assert!(reason.contains("feature level 2") || reason.contains("needed: 2"), "{reason}");
}

#[tokio::test(flavor = "multi_thread")]
async fn appends_are_refused_until_the_last_member_is_upgraded() {
    let mut cluster = Cluster::new(3);
    cluster.feature_level = 4;
    let append = async |cluster: &Cluster, name: &str| {
        let record = StreamRecord { body: name.into(), ..StreamRecord::default() };
        let append = Append::new(SYNOD, "stream", vec![record]);
        cluster.store(name).txn(Txn::new(vec![Op::Append(append)])).await
    };
    for name in ["n1", "n2"] {
        cluster.stop(name).await;
        cluster.start(name, None);
        let answer = eventually("it has read its log", async || {
            let answer = append(&cluster, name).await;
            (!matches!(answer, Err(Error::Busy))).then_some(answer)
        });
        let refused = answer.await.expect_err("n3 could not read it");
        assert!(refused.to_string().contains("once every voter runs a release"), "{refused}");
    }
    cluster.stop("n3").await;
    cluster.start("n3", None);
    for name in ["n1", "n2", "n3"] {
        let done = async || append(&cluster, name).await.ok();
        eventually("the level has risen everywhere", done).await;
    }
}
