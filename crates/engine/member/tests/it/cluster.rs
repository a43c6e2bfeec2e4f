//! Tests clusters of in-process members, with real disks and sockets.

mod divergence;

use std::collections::BTreeMap;
use std::time::Duration;

use synod_member::{
    ClusterBootstrap, InitialCluster, JoinClusterError, JoinRequest, Member, MemberAnnouncement,
    MemberCluster, MemberOptions, MemberStore, PeerNetworkOptions, join,
};
use synod_net::PeerSecurity;
use synod_store::{
    Append, Cluster as _, ClusterChangeError, Consistency, Error, LeaseId, MemberId, MemberInfo,
    NewMember, Op, Revision, SYNOD, Store, StreamRecord, Txn,
};

use crate::support::{get_value, options, put};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Members by name, and their directories.
struct InProcessCluster {
    directory: tempfile::TempDir,
    /// A random loopback subnet within 127.0.0.0/8, which avoids port conflicts.
    subnet: [u8; 2],
    /// The feature level of members started from now on.
    feature_level: u32,
    members: BTreeMap<String, Member>,
}

impl InProcessCluster {
    /// Starts a cluster with the members n1, n2 and so on.
    fn new(members: usize) -> Self {
        Self::partly_started(members, members)
    }

    /// Configures `members` members, and starts only the first `started`.
    fn partly_started(started: usize, members: usize) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let [high, low] = synod_sys::random::bytes::<2>().unwrap();
        let subnet = [high.max(1), low];
        let mut cluster = Self { directory, subnet, feature_level: 1, members: BTreeMap::new() };
        let initial = cluster.initial_cluster(members);
        for name in (1..=started).map(|number| format!("n{number}")) {
            cluster.start(&name, Some(initial.bootstrap_config(&name).unwrap()));
        }
        cluster
    }

    fn initial_cluster(&self, members: usize) -> InitialCluster {
        let names = (1..=members).map(|number| format!("n{number}"));
        let pairs: Vec<String> = names.map(|name| format!("{name}={}", self.url(&name))).collect();
        InitialCluster::parse("test", &pairs.join(",")).unwrap()
    }

    /// Starts a member. A restart needs no `bootstrap`.
    fn start(&mut self, name: &str, bootstrap: Option<ClusterBootstrap>) {
        let member = Member::open(self.options(name, bootstrap)).unwrap();
        member.announce(MemberAnnouncement {
            name: name.to_owned(),
            peer_urls: vec![self.url(name)],
            client_urls: vec![format!("http://{name}:2379")],
            ..MemberAnnouncement::default()
        });
        self.members.insert(name.to_owned(), member);
    }

    fn options(&self, name: &str, bootstrap: Option<ClusterBootstrap>) -> MemberOptions {
        let mut options = options(&self.path(name));
        options.bootstrap = bootstrap;
        options.network = Some(PeerNetworkOptions {
            listen: self.address(name).parse().unwrap(),
            security: PeerSecurity::LoopbackOnly,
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
        let ([high, low], number) = (self.subnet, name.trim_start_matches('n'));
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

    fn admin(&self, name: &str) -> MemberCluster {
        self.members[name].cluster()
    }

    /// Waits for a leader and returns its name.
    async fn leader(&self) -> String {
        eventually("a leader is elected", async || {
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

    /// Writes through the current leader, retrying until the write succeeds.
    async fn write(&self, key: &str, text: &str) -> Revision {
        eventually("a write succeeds", async || {
            let leader = self.leader().await;
            match put(&self.store(&leader), key, text).await {
                Ok(revision) => Some(revision),
                Err(Error::Busy | Error::Unknown { .. }) => None,
                Err(error) => panic!("{error}"),
            }
        })
        .await
    }

    /// Waits until all members have the same applied index, and asserts that their digests match.
    async fn assert_converges(&self) {
        eventually("the members converge", async || {
            let mut states = Vec::new();
            for member in self.members.values() {
                let status = member.cluster().status().await.unwrap();
                states.push((status.applied, status.digest));
            }
            let is_converged = states.windows(2).all(|pair| pair[0].0 == pair[1].0);
            is_converged
                .then(|| assert!(states.windows(2).all(|pair| pair[0] == pair[1]), "{states:?}"))
        })
        .await;
    }
}

/// Polls until `poll` returns a value.
async fn eventually<T>(description: &str, mut poll: impl AsyncFnMut() -> Option<T>) -> T {
    let result = async {
        loop {
            if let Some(result) = poll().await {
                return result;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, result)
        .await
        .unwrap_or_else(|_| panic!("timed out waiting until {description}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn replicates_writes_to_all_members() {
    let cluster = InProcessCluster::new(3);
    for n in 0..50 {
        cluster.write(&format!("key-{n}"), "value").await;
    }
    cluster.assert_converges().await;
    for name in cluster.members.keys() {
        assert_eq!(
            get_value(&cluster.store(name), "key-49").await.as_deref(),
            Some("value"),
            "{name}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_member_names_and_urls() {
    let cluster = InProcessCluster::new(3);
    let infos = eventually("all have announced themselves", async || {
        let infos = cluster.admin("n2").members(Consistency::Linearizable).await.ok()?;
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
async fn follower_forwards_lease_requests() {
    let cluster = InProcessCluster::new(3);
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
    assert!(matches!(missing, Err(Error::Rejected(_))), "{missing:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn transfers_leadership_on_request_and_shutdown() {
    let mut cluster = InProcessCluster::new(3);
    let successor = cluster.follower().await;
    // The successor is a follower, so it has to forward the request.
    let new_leader =
        cluster.admin(&successor).transfer_leadership(Some(cluster.id(&successor))).await.unwrap();
    assert_eq!(new_leader, cluster.id(&successor));
    assert_eq!(cluster.leader().await, successor);
    let unknown = MemberId::new(1);
    let rejected = cluster.admin(&successor).transfer_leadership(Some(unknown)).await;
    assert!(
        matches!(rejected, Err(ClusterChangeError::MemberNotFound(id)) if id == unknown),
        "{rejected:?}"
    );
    cluster.stop(&successor).await;
    assert_ne!(cluster.leader().await, successor);
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_member_catches_up() {
    let mut cluster = InProcessCluster::new(3);
    let stopped = cluster.follower().await;
    cluster.stop(&stopped).await;
    let body = "x".repeat(1000);
    for n in 0..300 {
        cluster.write(&format!("key-{n}"), &body).await;
    }
    // The leader's log no longer reaches back far enough, so this needs a snapshot.
    cluster.start(&stopped, None);
    cluster.assert_converges().await;
    assert_eq!(get_value(&cluster.store(&stopped), "key-299").await, Some(body));
}

#[tokio::test(flavor = "multi_thread")]
async fn recovers_from_full_cluster_restart() {
    let mut cluster = InProcessCluster::new(3);
    cluster.write("key", "value").await;
    let names: Vec<String> = cluster.members.keys().cloned().collect();
    for name in &names {
        cluster.stop(name).await;
    }
    for name in &names {
        cluster.start(name, None);
    }
    let leader = cluster.leader().await;
    eventually("the key is readable", async || {
        let range =
            synod_store::RangeRequest::new(synod_store::SYNOD, synod_store::KeyRange::key("key"));
        let store = cluster.store(&leader);
        let range = store.range(range, Consistency::Linearizable).await.ok()?;
        (range.count == 1).then_some(())
    })
    .await;
}

/// The members keep their ids but get new incarnations. They accept each other, because the
/// recorded incarnations were lost too.
#[tokio::test(flavor = "multi_thread")]
async fn bootstraps_again_after_all_disks_are_lost() {
    let mut cluster = InProcessCluster::new(3);
    cluster.write("key", "value").await;
    let ids: Vec<MemberId> = ["n1", "n2", "n3"].iter().map(|name| cluster.id(name)).collect();
    for name in ["n1", "n2", "n3"] {
        cluster.stop(name).await;
        std::fs::remove_dir_all(cluster.path(name)).unwrap();
    }
    let initial = cluster.initial_cluster(3);
    for (name, id) in ["n1", "n2", "n3"].iter().zip(ids) {
        cluster.start(name, Some(initial.bootstrap_config(name).unwrap()));
        assert_eq!(cluster.id(name), id);
    }
    cluster.write("other", "value").await;
    cluster.assert_converges().await;
    assert_eq!(get_value(&cluster.store("n1"), "key").await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn replaces_member() {
    let mut cluster = InProcessCluster::new(3);
    let removed = cluster.follower().await;
    let leader = cluster.leader().await;
    let body = "x".repeat(1000);
    for n in 0..300 {
        cluster.write(&format!("key-{n}"), &body).await;
    }
    let removed_id = cluster.id(&removed);
    cluster.stop(&removed).await;
    let contact = cluster.follower().await;
    eventually("the removal succeeds", async || {
        match cluster.admin(&contact).remove_member(removed_id).await {
            Ok(()) => Some(()),
            Err(ClusterChangeError::Busy) => None,
            Err(error) => panic!("{error}"),
        }
    })
    .await;
    let again = cluster.admin(&contact).remove_member(removed_id).await;
    assert!(matches!(again, Err(ClusterChangeError::MemberNotFound(_))), "{again:?}");

    let admin = cluster.admin(&contact);
    let duplicate = NewMember { peer_urls: vec![cluster.url(&leader)], is_learner: false };
    let rejected = admin.add_member(duplicate).await;
    assert!(matches!(rejected, Err(ClusterChangeError::PeerUrlExists(_))), "{rejected:?}");
    let new = NewMember { peer_urls: vec![cluster.url("n4")], is_learner: false };
    let added = admin.add_member(new).await.unwrap();
    assert_eq!((added.peer_urls.clone(), added.is_learner), (vec![cluster.url("n4")], true));
    let second = NewMember { peer_urls: vec![cluster.url("n5")], is_learner: true };
    let rejected = admin.add_member(second).await;
    assert!(matches!(rejected, Err(ClusterChangeError::TooManyLearners(1))), "{rejected:?}");

    let request = JoinRequest {
        peer_urls: vec![cluster.url("n4")],
        token: None,
        host_credentials: None,
        may_add: false,
        feature_level: cluster.feature_level,
        allow_insecure: false,
    };
    let (bootstrap, credentials) = join(&cluster.address(&contact), request).await.unwrap();
    assert_eq!((bootstrap.identity().member, credentials.is_none()), (added.id, true));
    cluster.start("n4", Some(bootstrap));
    eventually("n4 is promoted", async || {
        let status = cluster.admin("n4").status().await.unwrap();
        (!status.is_learner).then_some(())
    })
    .await;
    cluster.assert_converges().await;
}

/// The leader no longer contacts a removed member, which would otherwise wait for a quorum forever.
#[tokio::test(flavor = "multi_thread")]
async fn removed_member_stops_permanently() {
    let mut cluster = InProcessCluster::new(4);
    for is_up in [true, false] {
        let removed = cluster.follower().await;
        let id = cluster.id(&removed);
        if !is_up {
            cluster.stop(&removed).await;
        }
        let leader = cluster.leader().await;
        eventually("the removal succeeds", async || {
            match cluster.admin(&leader).remove_member(id).await {
                Ok(()) => Some(()),
                Err(ClusterChangeError::Busy) => None,
                Err(error) => panic!("{error}"),
            }
        })
        .await;
        if !is_up {
            cluster.start(&removed, None);
        }
        let stopped = tokio::time::timeout(TIMEOUT, cluster.members[&removed].stopped()).await;
        let reason = stopped.expect("removed member stops");
        assert!(reason.contains(&format!("member {id} was removed from the cluster")), "{reason}");
        cluster.stop(&removed).await;
        let again = Member::open(cluster.options(&removed, None))
            .expect_err("removed member must not restart");
        assert!(format!("{again:?}").contains("Removed"), "{again:?}");
    }
    cluster.write("key", "value").await;
}

impl InProcessCluster {
    /// Corrupts the peer incarnations that a stopped member has recorded. Also restores `own_line`,
    /// so that the member forgets that it was removed and can start again.
    fn forge_incarnations(&self, name: &str, own_line: &str) {
        let file = self.path(name).join("data/incarnations");
        let text = std::fs::read_to_string(&file).unwrap();
        let forge = |line: &str| match line.split_once(' ') {
            Some((id, _)) if own_line.starts_with(id) => format!("{own_line}\n"),
            Some((id, incarnation)) => {
                let incarnation = u64::from_str_radix(incarnation, 16).unwrap().wrapping_add(5);
                format!("{id} {incarnation:016x}\n")
            }
            None => panic!("invalid incarnation line {line:?}"),
        };
        std::fs::write(&file, text.lines().map(forge).collect::<String>()).unwrap();
    }

    /// Returns the member's own line of its incarnations file.
    fn own_incarnation(&self, name: &str) -> String {
        let text = std::fs::read_to_string(self.path(name).join("data/incarnations")).unwrap();
        let id = self.id(name).to_string();
        text.lines()
            .find(|line| line.starts_with(&id))
            .expect("own incarnation is recorded")
            .to_owned()
    }

    /// Waits until each member has recorded the incarnations of all others.
    async fn wait_for_handshakes(&self) {
        let knows_all = |name: &String| {
            let known = std::fs::read_to_string(self.path(name).join("data/incarnations")).unwrap();
            known.lines().count() == self.members.len()
        };
        eventually("all incarnations are recorded", async || {
            self.members.keys().all(knows_all).then_some(())
        })
        .await;
    }
}

/// The removed member claims that every peer was replaced. The peers reject it before they consider
/// the claim.
#[tokio::test(flavor = "multi_thread")]
async fn removed_member_with_forged_incarnations_stops_only_itself() {
    let mut cluster = InProcessCluster::new(4);
    cluster.wait_for_handshakes().await;
    let removed = cluster.follower().await;
    let (id, own_line) = (cluster.id(&removed), cluster.own_incarnation(&removed));
    let leader = cluster.leader().await;
    eventually("the removal succeeds", async || {
        match cluster.admin(&leader).remove_member(id).await {
            Ok(()) => Some(()),
            Err(ClusterChangeError::Busy) => None,
            Err(error) => panic!("{error}"),
        }
    })
    .await;
    for _ in 0..2 {
        let stopped = tokio::time::timeout(TIMEOUT, cluster.members[&removed].stopped()).await;
        let reason = stopped.expect("removed member stops");
        assert!(reason.contains(&format!("member {id} was removed from the cluster")), "{reason}");
        cluster.stop(&removed).await;
        cluster.forge_incarnations(&removed, &own_line);
        cluster.start(&removed, None);
    }
    cluster.stop(&removed).await;
    cluster.write("key", "value").await;
    cluster.assert_converges().await;
    for name in cluster.members.keys().cloned().collect::<Vec<_>>() {
        cluster.stop(&name).await;
        cluster.start(&name, None);
    }
    cluster.write("key", "again").await;
}

/// Two processes with one identity would vote twice.
#[tokio::test(flavor = "multi_thread")]
async fn copy_of_running_member_fails_to_open() {
    let cluster = InProcessCluster::new(3);
    let (original, copy) = (cluster.follower().await, cluster.path("n4").join("data"));
    let file = cluster.path(&original).join("data/peers.json");
    let id = cluster.id(&original).to_string();
    cluster.write("key", "value").await;
    eventually("the member has saved its own address", async || {
        std::fs::read_to_string(&file).unwrap().contains(&id).then_some(())
    })
    .await;
    std::fs::create_dir_all(&copy).unwrap();
    for entry in std::fs::read_dir(cluster.path(&original).join("data")).unwrap() {
        let from = entry.unwrap().path();
        // The log keeps changing, but an incomplete copy is good enough.
        let _ = std::fs::copy(&from, copy.join(from.file_name().unwrap()));
    }
    let rejected = Member::open(cluster.options("n4", None)).expect_err("a copy must not start");
    assert!(rejected.to_string().contains("runs already"), "{rejected}");
}

/// One member wrongly reports that its peers were replaced. They keep running, because one report
/// is not a majority.
#[tokio::test(flavor = "multi_thread")]
async fn forged_incarnations_do_not_stop_peers() {
    let mut cluster = InProcessCluster::new(3);
    cluster.wait_for_handshakes().await;
    let forged = cluster.follower().await;
    let own_line = cluster.own_incarnation(&forged);
    cluster.stop(&forged).await;
    cluster.forge_incarnations(&forged, &own_line);
    cluster.start(&forged, None);
    // The reconnect backoff is at most two seconds, so its claims arrive within this window.
    let deadline = tokio::time::Instant::now() + Duration::from_secs(5);
    while tokio::time::Instant::now() < deadline {
        cluster.write("key", "value").await;
    }
    cluster.stop(&forged).await;
    cluster.write("key", "value").await;
    cluster.assert_converges().await;
}

/// A tombstone (`members/removed/<id>`) can be left by a removal that was then rejected. The member
/// must keep running while it is still in the membership.
#[tokio::test(flavor = "multi_thread")]
async fn tombstone_alone_does_not_remove_member() {
    let mut cluster = InProcessCluster::new(3);
    let follower = cluster.follower().await;
    cluster.write(&format!("members/removed/{}", cluster.id(&follower)), "").await;
    cluster.assert_converges().await;
    cluster.stop(&follower).await;
    cluster.start(&follower, None);
    cluster.write("key", "value").await;
    cluster.assert_converges().await;
    assert_eq!(get_value(&cluster.store(&follower), "key").await.as_deref(), Some("value"));
}

/// Regression test for etcd #21694 and #21667 (E17 in `etcd-bugs.md`): updating a learner's address
/// listed it as a voter, and no member could be added while another was down.
#[tokio::test(flavor = "multi_thread")]
async fn adds_and_updates_learner_while_voter_is_down() {
    let cluster = InProcessCluster::partly_started(2, 3);
    let admin = cluster.admin(&cluster.leader().await);
    let added = eventually("a learner is added", async || {
        let new = NewMember { peer_urls: vec![cluster.url("n4")], is_learner: true };
        match admin.add_member(new).await {
            Ok(added) => Some(added),
            Err(ClusterChangeError::Busy | ClusterChangeError::NotLeader) => None,
            Err(error) => panic!("{error}"),
        }
    })
    .await;
    admin.update_member(added.id, vec![cluster.url("n5")]).await.unwrap();
    let members = admin.members(Consistency::Linearizable).await.unwrap();
    let learner = members.iter().find(|info| info.id == added.id).expect("learner is listed");
    assert_eq!((learner.is_learner, &learner.peer_urls), (true, &vec![cluster.url("n5")]));
    assert_eq!(members.iter().filter(|info| info.is_learner).count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_removal_that_breaks_quorum() {
    let cluster = InProcessCluster::partly_started(2, 3);
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    eventually("removing the running follower is rejected", async || {
        match cluster.admin(&leader).remove_member(cluster.id(&follower)).await {
            Err(ClusterChangeError::QuorumAtRisk) => Some(()),
            Err(ClusterChangeError::Busy) => None,
            outcome => panic!("{outcome:?}"),
        }
    })
    .await;
    let members = cluster.admin(&leader).members(Consistency::Linearizable).await.unwrap();
    let up = [cluster.id(&leader), cluster.id(&follower)];
    let down = members.into_iter().find(|info| !up.contains(&info.id)).unwrap();
    cluster.admin(&leader).remove_member(down.id).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn join_without_quorum_is_retryable() {
    let cluster = InProcessCluster::partly_started(1, 3);
    let peer_urls = vec![cluster.url("n4")];
    let request = JoinRequest {
        peer_urls,
        token: None,
        host_credentials: None,
        may_add: true,
        allow_insecure: false,
        feature_level: cluster.feature_level,
    };
    let rejected = join(&cluster.address("n1"), request).await.map(drop);
    assert!(matches!(rejected, Err(JoinClusterError::Busy(_))), "{rejected:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_complete_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let member = crate::support::open(directory.path());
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
async fn rejects_removal_of_last_voter() {
    let directory = tempfile::tempdir().unwrap();
    let member = crate::support::open(directory.path());
    let id = member.identity().member;
    let rejected = member.cluster().remove_member(id).await;
    assert!(matches!(rejected, Err(ClusterChangeError::QuorumAtRisk)), "{rejected:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn raises_feature_level_once_all_voters_support_it() {
    let mut cluster = InProcessCluster::new(3);
    cluster.feature_level = 2;
    for name in ["n1", "n2", "n3"] {
        cluster.stop(name).await;
        cluster.start(name, None);
    }
    // Wait first, because an earlier downgrade would keep the level from rising.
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
async fn rejects_appends_until_all_members_are_upgraded() {
    let mut cluster = InProcessCluster::new(3);
    cluster.feature_level = 4;
    let append = async |cluster: &InProcessCluster, name: &str| {
        let record = StreamRecord { body: name.into(), ..StreamRecord::default() };
        let append = Append::new(SYNOD, "stream", vec![record]);
        cluster.store(name).txn(Txn::new(vec![Op::Append(append)])).await
    };
    for name in ["n1", "n2"] {
        cluster.stop(name).await;
        cluster.start(name, None);
        let result = eventually("the member has replayed its log", async || {
            let result = append(&cluster, name).await;
            (!matches!(result, Err(Error::Busy))).then_some(result)
        });
        let rejected = result.await.expect_err("n3 does not support streams yet");
        assert!(rejected.to_string().contains("once every voter runs a release"), "{rejected}");
    }
    cluster.stop("n3").await;
    cluster.start("n3", None);
    for name in ["n1", "n2", "n3"] {
        let try_append = async || append(&cluster, name).await.ok();
        eventually("the level has risen everywhere", try_append).await;
    }
}
