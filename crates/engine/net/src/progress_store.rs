//! Shares a member's [`RollbackDetector`] between its core and its connections, and persists its
//! watermarks.
//!
//! A *watermark* is the highest progress seen from a member; a member that falls below it runs from
//! an old copy. A member that starts from a copied directory is *on probation* until the other
//! voters confirm that the copy is current.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use synod_base::MemberId;
use synod_peer_identity::{CloneCheck, CloneDetector, MemberProgress, RollbackDetector};
use synod_serve::LogThrottle;
use tokio::sync::{Notify, watch};

use crate::fingerprint::{self, DirectoryOrigin};
use crate::report_message::ReportMessage;
use crate::watermark_file::WatermarkFile;

/// The minimum interval between two rounds of publishing and saving. A watermark that one member
/// relays to another waits once on each, so it is on disk within a second.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(400);

const PROBATION_LOG_INTERVAL: Duration = Duration::from_secs(5);

/// The time for which a member is reported as cloned after the last detection.
const CLONE_REPORT_TTL: Duration = Duration::from_secs(600);

/// A Raft member's record of its peers' progress, which the transport exchanges with them.
pub struct PeerProgressStore {
    directory: PathBuf,
    /// A random id that distinguishes this process from clones of the same member.
    run_id: u64,
    detector: Mutex<RollbackDetector>,
    dirty: Notify,
    /// Signals the connections to send a new report.
    updates: watch::Sender<()>,
    /// `None` once the member has released its directory.
    files: Mutex<Option<ProgressFiles>>,
    peers: Mutex<BTreeMap<MemberId, PeerCloneState>>,
    warnings: LogThrottle,
}

struct ProgressFiles {
    watermarks: WatermarkFile,
    origin: DirectoryOrigin,
}

/// The clone detection state for one peer.
#[derive(Default)]
struct PeerCloneState {
    clone_detector: CloneDetector,
    /// The run id of the process that this member has reached at the peer's known address.
    run_at_address: Option<u64>,
    clone_seen_at: Option<Instant>,
}

impl PeerProgressStore {
    /// Loads the watermarks from `directory` and passes them to `new_detector`. Writes nothing.
    ///
    /// If the directory is a copy, the member waits for reports from `voters`, unless the operator
    /// has set `is_moved`.
    ///
    /// # Errors
    /// Fails if the directory cannot be read, or the system's random source is unavailable.
    pub fn open(
        directory: &Path,
        voters: Vec<MemberId>,
        is_moved: bool,
        new_detector: impl FnOnce(&[(MemberId, MemberProgress)]) -> RollbackDetector,
    ) -> io::Result<Self> {
        let (watermarks, stored) = WatermarkFile::open(directory);
        let mut detector = new_detector(&stored);
        let origin = fingerprint::read(directory)?;
        match (origin, is_moved) {
            (DirectoryOrigin::Copy, false) => detector.start_probation(voters, None),
            (DirectoryOrigin::SoleCopy(end), false) => detector.start_probation(voters, Some(end)),
            (DirectoryOrigin::Copy | DirectoryOrigin::SoleCopy(_), true) => {
                tracing::info!(
                    "the data directory is a copy, and --moved confirms that it is current"
                );
            }
            (_, true) => tracing::warn!(
                "--moved is not needed; leave it out, or it may let an old copy start later"
            ),
            (_, false) => {}
        }
        if origin == DirectoryOrigin::Copy && detector.sole_voter_log_end().is_some() {
            tracing::warn!(
                "the data directory is a copy, and its member is the only voter, so it serves at once. \
                 If the copy is old, stop the member: later writes and members are missing [SYN-0018]"
            );
        }
        Ok(Self {
            directory: directory.to_owned(),
            run_id: u64::from_le_bytes(synod_sys::random::bytes()?),
            detector: Mutex::new(detector),
            dirty: Notify::new(),
            updates: watch::Sender::new(()),
            files: Mutex::new(Some(ProgressFiles { watermarks, origin })),
            peers: Mutex::default(),
            warnings: LogThrottle::default(),
        })
    }

    /// Runs `f` on the detector. Any changes are published and saved shortly afterwards.
    pub fn with_detector<T>(&self, f: impl FnOnce(&mut RollbackDetector) -> T) -> T {
        let mut detector = lock(&self.detector);
        let result = f(&mut detector);
        if detector.take_dirty() {
            self.dirty.notify_one();
        }
        if let Some(entry) = detector.take_lost_entry() {
            tracing::error!(
                "the cluster has lost committed writes: a member once had entry {entry}, and the \
                 leader's log lacks it. A majority of the voters was rolled back; a member that \
                 still has the writes stops and names them when it is started [SYN-0017]"
            );
        }
        result
    }

    /// Returns this process's current report.
    pub(crate) fn report_message(&self) -> ReportMessage {
        ReportMessage { run_id: self.run_id, report: lock(&self.detector).report() }
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.updates.subscribe()
    }

    /// Publishes and saves changes until it is cancelled.
    pub(crate) async fn publish(self: Arc<Self>) {
        loop {
            self.dirty.notified().await;
            self.updates.send_replace(());
            let progress_store = Arc::clone(&self);
            // The result is ignored, because a panic has already been reported.
            let saved = tokio::task::spawn_blocking(move || progress_store.save());
            let _ = tokio::join!(saved, tokio::time::sleep(PUBLISH_INTERVAL));
        }
    }

    /// Periodically logs the voters that the probation waits for, until none is left.
    pub(crate) async fn log_probation(self: Arc<Self>) {
        while let Some(pending) = self.pending_voters() {
            tracing::warn!(
                waits_for = pending,
                "the data directory is a copy and may be old, so this member takes no part until \
                 every other voter has reported its progress; start them, or restart this member \
                 with --moved if the copy was made after it last ran [SYN-0018]"
            );
            tokio::time::sleep(PROBATION_LOG_INTERVAL).await;
        }
    }

    fn pending_voters(&self) -> Option<String> {
        let pending: Vec<_> =
            lock(&self.detector).pending_voters().iter().map(MemberId::to_string).collect();
        (!pending.is_empty()).then(|| pending.join(", "))
    }

    /// Persists any changes. A failure, such as a full disk, is only logged.
    pub(crate) fn save(&self) {
        let mut files = lock(&self.files);
        let Some(files) = files.as_mut() else { return };
        if let Err(error) = self.write(files)
            && let Some(more) = self.warnings.allow(Instant::now())
        {
            tracing::warn!(%error, more, "failed to save the other members' progress");
        }
    }

    fn write(&self, files: &mut ProgressFiles) -> io::Result<()> {
        let (watermarks, is_on_probation, sole_voter_log_end) = {
            let detector = lock(&self.detector);
            (
                detector.watermarks().collect(),
                detector.is_on_probation(),
                detector.sole_voter_log_end(),
            )
        };
        if !is_on_probation && files.origin != DirectoryOrigin::Original {
            fingerprint::write(&self.directory)?;
            files.origin = DirectoryOrigin::Original;
        } else if let Some(end) =
            sole_voter_log_end.filter(|_| files.origin == DirectoryOrigin::Copy)
        {
            fingerprint::write_sole_copy(&self.directory, end)?;
            files.origin = DirectoryOrigin::SoleCopy(end);
        }
        files.watermarks.write(watermarks)
    }

    /// Saves once more, and disables further writes.
    pub(crate) fn close(&self) {
        self.save();
        *lock(&self.files) = None;
    }

    /// See [`CloneDetector::generation`].
    pub(crate) fn generation(&self, member: MemberId) -> u64 {
        lock(&self.peers).entry(member).or_default().clone_detector.generation()
    }

    /// See [`CloneDetector::on_connect`].
    pub(crate) fn on_connect(&self, member: MemberId, generation: u64, run_id: u64) -> CloneCheck {
        let mut peers = lock(&self.peers);
        let peer = peers.entry(member).or_default();
        let check = peer.clone_detector.on_connect(generation, run_id, peer.run_at_address);
        if matches!(check, CloneCheck::RejectedClone | CloneCheck::AcceptedClone) {
            peer.clone_seen_at = Some(Instant::now());
        }
        check
    }

    /// Records the run id of the process that listens at the known address of `member`, if any.
    pub(crate) fn set_run_at_address(&self, member: MemberId, run_id: Option<u64>) {
        lock(&self.peers).entry(member).or_default().run_at_address = run_id;
    }

    pub(crate) fn is_cloned(&self, member: MemberId) -> bool {
        let seen = lock(&self.peers).get(&member).and_then(|peer| peer.clone_seen_at);
        seen.is_some_and(|seen| seen.elapsed() < CLONE_REPORT_TTL)
    }
}

impl std::fmt::Debug for PeerProgressStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerProgressStore")
            .field("directory", &self.directory)
            .finish_non_exhaustive()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("lock poisoned")
}
