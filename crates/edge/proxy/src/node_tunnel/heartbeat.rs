//! Detects a silent node through one extra connection, while the node is in use.
//!
//! `TCP_USER_TIMEOUT` on the tunnels themselves would also end those whose instance reads slowly.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use synod_task::TaskKind;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::client::TlsStream;

use super::line::HEARTBEAT;
use super::peer::{PeerState, TunnelPeer};

const HEARTBEAT_TASK: TaskKind = TaskKind::transient("tunnel-heartbeat");
/// Silence is counted in these intervals, so that a pause of this process does not count.
const INTERVAL: Duration = Duration::from_millis(200);
const SUSPECT_INTERVALS: u32 = 5;
const DOWN_INTERVALS: u32 = 25;
/// The heartbeat stops after this many intervals without a tunnel.
const UNUSED_INTERVALS: u32 = 150;
/// After an outage, a new connection succeeds sooner than the old one retransmits.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn spawn(peer: &Arc<TunnelPeer>) {
    peer.tasks.spawn(HEARTBEAT_TASK, run(peer.clone()));
}

async fn run(peer: Arc<TunnelPeer>) {
    loop {
        peer.used.notified().await;
        let silence = AtomicU32::new(0);
        tokio::select! {
            biased;
            () = Box::pin(stay_connected(&peer, &silence)) => {}
            () = count_silence(&peer, &silence) => {}
        }
    }
}

fn state_after(silent_intervals: u32) -> PeerState {
    match silent_intervals {
        ..SUSPECT_INTERVALS => PeerState::Up,
        SUSPECT_INTERVALS..DOWN_INTERVALS => PeerState::Suspect,
        DOWN_INTERVALS.. => PeerState::Down,
    }
}

/// Returns when the node is up and no longer in use.
async fn count_silence(peer: &TunnelPeer, silence: &AtomicU32) {
    let mut unused = 0;
    while unused < UNUSED_INTERVALS {
        // Silence causes no event to wait for.
        sleep(INTERVAL).await;
        let silent_intervals = silence.fetch_add(1, Ordering::Relaxed).saturating_add(1);
        peer.degrade(state_after(silent_intervals), "no response to heartbeats");
        let is_unused = peer.count_open() == 0 && peer.state() == PeerState::Up;
        unused = if is_unused { unused + 1 } else { 0 };
    }
}

async fn stay_connected(peer: &TunnelPeer, silence: &AtomicU32) {
    loop {
        match peer.open(HEARTBEAT).await {
            Ok(stream) => {
                let _ = ping(stream, peer, silence).await;
                // The data plane has died or retired. A retired one exits after its last tunnel.
                peer.expire_pooled();
            }
            Err(error) => peer.degrade(PeerState::Suspect, &error.to_string()),
        }
        // A closed port refuses at once, so an immediate retry would spin.
        sleep(INTERVAL).await;
    }
}

async fn ping(
    mut stream: TlsStream<TcpStream>,
    peer: &TunnelPeer,
    silence: &AtomicU32,
) -> io::Result<()> {
    loop {
        silence.store(0, Ordering::Relaxed);
        peer.mark_up();
        // Reading between pings notices a close at once.
        if let Ok(read) = timeout(INTERVAL, stream.read_u8()).await {
            return read.map(drop);
        }
        stream.write_u8(0).await?;
        stream.flush().await?;
        timeout(RECONNECT_TIMEOUT, stream.read_u8()).await??;
    }
}
