//! A three-member cluster whose last member is on a faulty disk.

use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_member::{InitialCluster, Member, PeerNetworkOptions};
use synod_net::PeerSecurity;
use synod_store::Cluster as _;

use crate::{AckedWrites, assert_contains, options, put};

const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct InProcessCluster {
    initial: InitialCluster,
    directories: [PathBuf; 3],
    addresses: [String; 3],
    members: Vec<Member>,
    _healthy_root: tempfile::TempDir,
}

impl InProcessCluster {
    pub(crate) async fn new(faulty_directory: &Path) -> Self {
        let healthy_root = tempfile::tempdir().unwrap();
        // All of 127.0.0.0/8 is loopback, so a random subnet avoids port conflicts.
        let [high, low] = synod_sys::random::bytes::<2>().unwrap();
        let addresses = [1, 2, 3].map(|n| format!("127.{}.{low}.{n}:2380", high.max(1)));
        let pairs = [1, 2, 3].map(|n| format!("n{n}=http://{}", addresses[n - 1]));
        let initial = InitialCluster::parse("disks", &pairs.join(",")).unwrap();
        let directories = [
            healthy_root.path().join("n1"),
            healthy_root.path().join("n2"),
            faulty_directory.to_owned(),
        ];
        let mut cluster = Self {
            initial,
            directories,
            addresses,
            members: Vec::new(),
            _healthy_root: healthy_root,
        };
        (0..3).for_each(|index| cluster.start(index));
        cluster
    }

    fn start(&mut self, index: usize) {
        let mut options = options(&self.directories[index]);
        options.bootstrap =
            Some(self.initial.bootstrap_config(&format!("n{}", index + 1)).unwrap());
        options.network = Some(PeerNetworkOptions {
            listen: self.addresses[index].parse().unwrap(),
            security: PeerSecurity::LoopbackOnly,
            authority: None,
        });
        options.replica.raft.election_timeout = Duration::from_millis(500);
        options.replica.raft.heartbeat_interval = Duration::from_millis(50);
        self.members.insert(index, Member::open(options).expect("open member"));
    }

    pub(crate) fn start_last(&mut self) {
        self.start(2);
    }

    pub(crate) async fn stop_last(&mut self) {
        self.members.pop().unwrap().shutdown().await;
    }

    pub(crate) async fn stop(self) {
        for member in self.members {
            member.shutdown().await;
        }
    }

    /// Retries a write until it succeeds.
    pub(crate) async fn write(&self, key: &str, len: usize) {
        eventually("a write succeeds", async || {
            put(&self.members[0].store(), key, len).await.is_ok()
        })
        .await;
    }

    /// Waits until all members have the same applied index and digest.
    pub(crate) async fn wait_for_convergence(&self) {
        eventually("the members converge", async || {
            let mut states = Vec::new();
            for member in &self.members {
                let status = member.cluster().status().await.unwrap();
                states.push((status.applied, status.digest));
            }
            states.windows(2).all(|pair| pair[0] == pair[1])
        })
        .await;
    }

    pub(crate) async fn assert_last_contains(&self, acknowledged: &AckedWrites) {
        assert_contains(&self.members[2].store(), acknowledged).await;
    }
}

async fn eventually(description: &str, mut condition: impl AsyncFnMut() -> bool) {
    let poll = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, poll)
        .await
        .unwrap_or_else(|_| panic!("timed out waiting until {description}"));
}
