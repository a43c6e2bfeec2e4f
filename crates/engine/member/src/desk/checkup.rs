//! Asking every member how it stands, over the connections between members.
//!
//! An operator's command may not reach the other members' client ports, or may not be admitted there. A member
//! reaches its peers whenever the cluster works. The question needs no leader and no quorum.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use synod_base::{Decode, MemberId, Reader};
use synod_net::{AskError, Handle, PeerStatus};
use synod_store::{CertificateEnd, Checked, DiskSpace, Error, Vitals};
use synod_wal::FileName;
use tokio::task::JoinSet;

use crate::desk::Desk;
use crate::topic;

/// How long a peer may take. That includes the longest pause before it is dialled again.
const PATIENCE: Duration = Duration::from_secs(3);

/// Tells which certificates are in force.
pub(crate) type Certificates = Box<dyn Fn() -> Vec<CertificateEnd> + Send + Sync>;

/// What a member looks at besides its replica.
pub(crate) struct Surroundings {
    data_dir: PathBuf,
    segment_bytes: u32,
    pub(crate) certificates: OnceLock<Certificates>,
}

impl Surroundings {
    pub(crate) fn new(data_dir: &Path, segment_bytes: u32) -> Arc<Self> {
        let data_dir = data_dir.to_owned();
        Arc::new(Self { data_dir, segment_bytes, certificates: OnceLock::new() })
    }

    /// Reads files, so it may block.
    fn look(&self) -> (Option<DiskSpace>, Vec<CertificateEnd>) {
        let disk = synod_sys::file::room(&self.data_dir).map(|room| DiskSpace {
            free: room.free,
            size: room.size,
            needed: u64::from(self.segment_bytes) + largest_snapshot(&self.data_dir),
        });
        (disk, self.certificates.get().map(|ends| ends()).unwrap_or_default())
    }
}

impl Desk {
    /// Asks all members at once, this one included.
    pub(crate) async fn checkup(&self) -> Result<BTreeMap<MemberId, Checked>, Error> {
        let view = self.leader.view().await?;
        let mut asked = JoinSet::new();
        for member in view.membership.members().filter(|member| *member != view.status.id) {
            if let Some(peers) = self.leader.peers().cloned() {
                asked.spawn(async move { (member, ask(&peers, member).await) });
            }
        }
        let mut checked = BTreeMap::from_iter(asked.join_all().await);
        let vitals = Box::new(self.vitals().await?);
        checked.insert(view.status.id, Checked::Answered { vitals, clock_offset_ms: 0 });
        Ok(checked)
    }

    pub(crate) async fn vitals(&self) -> Result<Vitals, Error> {
        let surroundings = Arc::clone(&self.surroundings);
        let looked = tokio::task::spawn_blocking(move || surroundings.look());
        let (disk, certificates) = looked.await.unwrap_or_default();
        let peers = self.leader.peers().map(Handle::peers).unwrap_or_default();
        let such = |is_such: fn(&&PeerStatus) -> bool| {
            peers.iter().filter(is_such).map(|peer| peer.member).collect()
        };
        let outsiders = self.leader.peers().map(Handle::outsiders).unwrap_or_default();
        Ok(Vitals {
            status: self.status().await?,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            clock_ms: now_ms(),
            missing: such(|peer| peer.connected.is_none()),
            twice: such(|peer| peer.is_seen_twice),
            awaited: self.leader.peers().map(Handle::awaited).unwrap_or_default(),
            displaced: such(|peer| peer.is_displaced),
            outsiders: outsiders.iter().map(ToString::to_string).collect(),
            disk,
            certificates,
            has_authority: self.is_guarded.then(|| self.authority().is_some()),
            refused: self.leader.peers().map(Handle::refused).unwrap_or_default(),
            diverged: self.leader.divergence.stopped_peers(),
        })
    }
}

/// The peer's clock is compared with the middle of the time that its answer took.
async fn ask(peers: &Handle, member: MemberId) -> Checked {
    // The first question may wait for a connection, which would be counted as an offset of the clock.
    let is_connected = peers.peers().iter().any(|p| p.member == member && p.connected.is_some());
    let question = || peers.ask(member, topic::CHECKUP, &[], PATIENCE);
    if !is_connected && question().await.is_err_and(|error| error != AskError::Declined) {
        return Checked::Silent;
    }
    let before = now_ms();
    let bytes = match question().await {
        Ok(bytes) => bytes,
        Err(AskError::Declined) => return Checked::Declined,
        Err(_) => return Checked::Silent,
    };
    let middle = u64::midpoint(before, now_ms());
    // A later release may append fields.
    let Ok(vitals) = Vitals::decode(&mut Reader::new(&bytes)) else { return Checked::Declined };
    let clock_offset_ms = vitals.clock_ms.wrapping_sub(middle).cast_signed();
    Checked::Answered { vitals: Box::new(vitals), clock_offset_ms }
}

fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// The best guess at the size of the next snapshot.
fn largest_snapshot(data_dir: &Path) -> u64 {
    let files = std::fs::read_dir(data_dir).into_iter().flatten().flatten();
    let snapshots = files.filter(|file| {
        let name = file.file_name();
        matches!(name.to_str().and_then(FileName::parse), Some(FileName::Snapshot(_)))
    });
    snapshots.filter_map(|file| file.metadata().ok()).map(|file| file.len()).max().unwrap_or(0)
}
