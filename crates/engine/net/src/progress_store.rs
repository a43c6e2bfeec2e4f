//! A member's [`RollbackDetector`], shared by its core and its connections and kept in its data directory.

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

/// News are passed on and written down at most this often. A note that is passed on waits twice, and is on disk
/// within a second.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(400);

/// How often a copy says for whom it waits.
const PROBATION_LOG_INTERVAL: Duration = Duration::from_secs(5);

/// How long a member counts as running twice after it was last seen so.
const CLONE_REPORT_TTL: Duration = Duration::from_secs(600);

/// What a Raft member remembers of how far the others have come. The transport exchanges it with them.
pub struct PeerProgressStore {
    directory: PathBuf,
    /// Tells this process from others that run as the same member.
    run: u64,
    detector: Mutex<RollbackDetector>,
    dirty: Notify,
    /// Changes when the notes are to be passed on.
    updates: watch::Sender<()>,
    /// `None` once the member has let go of its directory.
    files: Mutex<Option<ProgressFiles>>,
    peers: Mutex<BTreeMap<MemberId, PeerRuns>>,
    warnings: LogThrottle,
}

struct ProgressFiles {
    watermarks: WatermarkFile,
    origin: DirectoryOrigin,
}

/// The processes that run as another member.
#[derive(Default)]
struct PeerRuns {
    clone_detector: CloneDetector,
    /// The run that this member is connected to, at the known address.
    run_at_address: Option<u64>,
    clone_seen_at: Option<Instant>,
}

impl PeerProgressStore {
    /// Reads the notes in `directory`, of which `remember` makes the memory. If the directory is a copy, the member
    /// waits for `voters`, unless the operator says that it `is_moved`. Nothing is written yet.
    ///
    /// # Errors
    /// When the directory can't be read, or the system has no randomness.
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
                tracing::info!("the data directory is a copy, and --moved vouches for it");
            }
            (_, true) => tracing::warn!(
                "--moved is not needed; leave it out, or it will vouch for an old copy one day"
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
            run: u64::from_le_bytes(synod_sys::random::bytes()?),
            detector: Mutex::new(detector),
            dirty: Notify::new(),
            updates: watch::Sender::new(()),
            files: Mutex::new(Some(ProgressFiles { watermarks, origin })),
            peers: Mutex::default(),
            warnings: LogThrottle::default(),
        })
    }

    /// Works on the memory. What is new in it afterwards is passed on and written down soon.
    pub fn with_detector<T>(&self, f: impl FnOnce(&mut RollbackDetector) -> T) -> T {
        let mut detector = lock(&self.detector);
        let result = f(&mut detector);
        if detector.take_dirty() {
            self.dirty.notify_one();
        }
        if let Some(entry) = detector.take_lost_entry() {
            tracing::error!(
                "the cluster has lost committed writes: a member once had entry {entry}, and the \
                 leader's log has none such. Most voters got old data back; a member that still has \
                 the writes stops and names them when it is started [SYN-0017]"
            );
        }
        result
    }

    /// What this process tells another one now.
    pub(crate) fn report_message(&self) -> ReportMessage {
        ReportMessage { run: self.run, report: lock(&self.detector).report() }
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.updates.subscribe()
    }

    /// Passes news on and writes them down, for as long as it is polled.
    pub(crate) async fn publish(self: Arc<Self>) {
        loop {
            self.dirty.notified().await;
            self.updates.send_replace(());
            let progress_store = Arc::clone(&self);
            // A panic has been reported.
            let saved = tokio::task::spawn_blocking(move || progress_store.save());
            let _ = tokio::join!(saved, tokio::time::sleep(PUBLISH_INTERVAL));
        }
    }

    /// Says for whom a copy waits, until it waits no more.
    pub(crate) async fn log_probation(self: Arc<Self>) {
        while let Some(pending) = self.pending_voters() {
            tracing::warn!(
                waits_for = pending,
                "the data directory is a copy and may be old, so this member takes no part until every \
                 other voter has told what it remembers; start them, or restart this member with \
                 --moved if the copy was made after it last ran [SYN-0018]"
            );
            tokio::time::sleep(PROBATION_LOG_INTERVAL).await;
        }
    }

    fn pending_voters(&self) -> Option<String> {
        let pending: Vec<_> =
            lock(&self.detector).pending_voters().iter().map(MemberId::to_string).collect();
        (!pending.is_empty()).then(|| pending.join(", "))
    }

    /// Writes down what is new. A member whose disk has no room for it works on.
    pub(crate) fn save(&self) {
        let mut files = lock(&self.files);
        let Some(files) = files.as_mut() else { return };
        if let Err(error) = self.write(files)
            && let Some(more) = self.warnings.allow(Instant::now())
        {
            tracing::warn!(%error, more, "the notes on the other members can't be written down");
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

    /// Writes for the last time.
    pub(crate) fn close(&self) {
        self.save();
        *lock(&self.files) = None;
    }

    /// As [`CloneDetector::generation`].
    pub(crate) fn generation(&self, member: MemberId) -> u64 {
        lock(&self.peers).entry(member).or_default().clone_detector.generation()
    }

    /// As [`CloneDetector::on_connect`].
    pub(crate) fn on_connect(&self, member: MemberId, generation: u64, run: u64) -> CloneCheck {
        let mut peers = lock(&self.peers);
        let peer = peers.entry(member).or_default();
        let check = peer.clone_detector.on_connect(generation, run, peer.run_at_address);
        if matches!(check, CloneCheck::RejectedClone | CloneCheck::AcceptedClone) {
            peer.clone_seen_at = Some(Instant::now());
        }
        check
    }

    /// Which run answers at the known address of `member`, if any does.
    pub(crate) fn set_run_at_address(&self, member: MemberId, run: Option<u64>) {
        lock(&self.peers).entry(member).or_default().run_at_address = run;
    }

    pub(crate) fn is_cloned(&self, member: MemberId) -> bool {
        let seen = lock(&self.peers).get(&member).and_then(|peer| peer.clone_seen_at);
        seen.is_some_and(|seen| seen.elapsed() < CLONE_REPORT_TTL)
    }
}

impl std::fmt::Debug for PeerProgressStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Notebook").field("directory", &self.directory).finish_non_exhaustive()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nobody panics with it")
}
