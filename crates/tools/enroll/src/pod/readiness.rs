//! The target of a server's readiness probe.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use synod_k8s::names::READINESS_PORT;
use synod_store::{Cluster, Consistency};
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Longer than an election.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);

/// Accepts connections while the member `name` is a voter with a quorum. A rolling update therefore
/// stops the next server only after this one has caught up.
pub async fn report_readiness(
    cluster: Arc<dyn Cluster>,
    name: String,
    listen: IpAddr,
) -> io::Result<()> {
    loop {
        wait_for_readiness(&*cluster, &name, true).await;
        let listener = TcpListener::bind((listen, READINESS_PORT)).await?;
        tokio::select! {
            () = wait_for_readiness(&*cluster, &name, false) => {}
            () = async { while listener.accept().await.is_ok() {} } => {}
        }
    }
}

async fn wait_for_readiness(cluster: &dyn Cluster, name: &str, wanted: bool) {
    loop {
        // The store does not announce the loss of its quorum.
        sleep(CHECK_INTERVAL).await;
        let members = timeout(QUORUM_TIMEOUT, cluster.members(Consistency::Linearizable)).await;
        let members = members.ok().and_then(Result::ok).unwrap_or_default();
        if members.iter().any(|member| member.name == name && !member.is_learner) == wanted {
            return;
        }
    }
}
