//! A member's [`RollbackDetector`], shared by its core and its connections and kept in its data directory.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use synod_base::MemberId;
use synod_peer_identity::{CloneCheck, CloneDetector, MemberProgress, RollbackDetector};
use synod_serve::Limit;
use tokio::sync::{Notify, watch};

use crate::birthmark::{self, Origin};
use crate::notes_file::NotesFile;
use crate::statement::Statement;

/// News are passed on and written down at most this often. A note that is passed on waits twice, and is on disk
/// within a second.
const PAUSE: Duration = Duration::from_millis(400);

/// How often a copy says for whom it waits.
const REMINDER: Duration = Duration::from_secs(5);

/// How long a member counts as running twice after it was last seen so.
const TWICE_FOR: Duration = Duration::from_secs(600);

/// What a Raft member remembers of how far the others have come. The transport exchanges it with them.
pub struct Notebook {
    directory: PathBuf,
    /// Tells this process from others that run as the same member.
    run: u64,
    memory: Mutex<RollbackDetector>,
    news: Notify,
    /// Changes when the notes are to be passed on.
    edition: watch::Sender<()>,
    /// `None` once the member has let go of its directory.
    files: Mutex<Option<Files>>,
    others: Mutex<BTreeMap<MemberId, Other>>,
    warnings: Limit,
}

struct Files {
    notes: NotesFile,
    origin: Origin,
}

/// The processes that run as another member.
#[derive(Default)]
struct Other {
    runs: CloneDetector,
    /// The run that this member is connected to, at the known address.
    resident: Option<u64>,
    seen_twice: Option<Instant>,
}

impl Notebook {
    /// Reads the notes in `directory`, of which `remember` makes the memory. If the directory is a copy, the member
    /// waits for `voters`, unless the operator says that it `is_moved`. Nothing is written yet.
    ///
    /// # Errors
    /// When the directory can't be read, or the system has no randomness.
    pub fn open(
        directory: &Path,
        voters: Vec<MemberId>,
        is_moved: bool,
        remember: impl FnOnce(&[(MemberId, MemberProgress)]) -> RollbackDetector,
    ) -> io::Result<Self> {
        let (notes, noted) = NotesFile::open(directory);
        let mut memory = remember(&noted);
        let origin = birthmark::read(directory)?;
        match (origin, is_moved) {
            (Origin::Copy, false) => memory.start_probation(voters, None),
            (Origin::SoleCopy(end), false) => memory.start_probation(voters, Some(end)),
            (Origin::Copy | Origin::SoleCopy(_), true) => {
                tracing::info!("the data directory is a copy, and --moved vouches for it");
            }
            (_, true) => tracing::warn!(
                "--moved is not needed; leave it out, or it will vouch for an old copy one day"
            ),
            (_, false) => {}
        }
        if origin == Origin::Copy && memory.sole_voter_log_end().is_some() {
            tracing::warn!(
                "the data directory is a copy, and its member is the only voter, so it serves at once. \
                 If the copy is old, stop the member: later writes and members are missing [SYN-0018]"
            );
        }
        Ok(Self {
            directory: directory.to_owned(),
            run: u64::from_le_bytes(synod_sys::random::bytes()?),
            memory: Mutex::new(memory),
            news: Notify::new(),
            edition: watch::Sender::new(()),
            files: Mutex::new(Some(Files { notes, origin })),
            others: Mutex::default(),
            warnings: Limit::default(),
        })
    }

    /// Works on the memory. What is new in it afterwards is passed on and written down soon.
    pub fn with<T>(&self, work: impl FnOnce(&mut RollbackDetector) -> T) -> T {
        let mut memory = lock(&self.memory);
        let result = work(&mut memory);
        if memory.take_dirty() {
            self.news.notify_one();
        }
        if let Some(entry) = memory.take_lost_entry() {
            tracing::error!(
                "the cluster has lost committed writes: a member once had entry {entry}, and the \
                 leader's log has none such. Most voters got old data back; a member that still has \
                 the writes stops and names them when it is started [SYN-0017]"
            );
        }
        result
    }

    /// What this process tells another one now.
    pub(crate) fn statement(&self) -> Statement {
        Statement { run: self.run, report: lock(&self.memory).report() }
    }

    pub(crate) fn editions(&self) -> watch::Receiver<()> {
        self.edition.subscribe()
    }

    /// Passes news on and writes them down, for as long as it is polled.
    pub(crate) async fn publish(self: Arc<Self>) {
        loop {
            self.news.notified().await;
            self.edition.send_replace(());
            let notebook = Arc::clone(&self);
            // A panic has been reported.
            let saved = tokio::task::spawn_blocking(move || notebook.save());
            let _ = tokio::join!(saved, tokio::time::sleep(PAUSE));
        }
    }

    /// Says for whom a copy waits, until it waits no more.
    pub(crate) async fn remind(self: Arc<Self>) {
        while let Some(awaited) = self.awaited() {
            tracing::warn!(
                waits_for = awaited,
                "the data directory is a copy and may be old, so this member takes no part until every \
                 other voter has told what it remembers; start them, or restart this member with \
                 --moved if the copy was made after it last ran [SYN-0018]"
            );
            tokio::time::sleep(REMINDER).await;
        }
    }

    fn awaited(&self) -> Option<String> {
        let awaited: Vec<_> =
            lock(&self.memory).pending_voters().iter().map(MemberId::to_string).collect();
        (!awaited.is_empty()).then(|| awaited.join(", "))
    }

    /// Writes down what is new. A member whose disk has no room for it works on.
    pub(crate) fn save(&self) {
        let mut files = lock(&self.files);
        let Some(files) = files.as_mut() else { return };
        if let Err(error) = self.write(files)
            && let Some(more) = self.warnings.pass(Instant::now())
        {
            tracing::warn!(%error, more, "the notes on the other members can't be written down");
        }
    }

    fn write(&self, files: &mut Files) -> io::Result<()> {
        let (notes, is_on_probation, sole_from) = {
            let memory = lock(&self.memory);
            (memory.watermarks().collect(), memory.is_on_probation(), memory.sole_voter_log_end())
        };
        if !is_on_probation && files.origin != Origin::Original {
            birthmark::write(&self.directory)?;
            files.origin = Origin::Original;
        } else if let Some(end) = sole_from.filter(|_| files.origin == Origin::Copy) {
            birthmark::write_sole_copy(&self.directory, end)?;
            files.origin = Origin::SoleCopy(end);
        }
        files.notes.write(notes)
    }

    /// Writes for the last time.
    pub(crate) fn close(&self) {
        self.save();
        *lock(&self.files) = None;
    }

    /// As [`CloneDetector::generation`].
    pub(crate) fn turn(&self, member: MemberId) -> u64 {
        lock(&self.others).entry(member).or_default().runs.generation()
    }

    /// As [`CloneDetector::on_connect`].
    pub(crate) fn on_call(&self, member: MemberId, turn: u64, run: u64) -> CloneCheck {
        let mut others = lock(&self.others);
        let other = others.entry(member).or_default();
        let sighting = other.runs.on_connect(turn, run, other.resident);
        if matches!(sighting, CloneCheck::RejectedClone | CloneCheck::AcceptedClone) {
            other.seen_twice = Some(Instant::now());
        }
        sighting
    }

    /// Which run answers at the known address of `member`, if any does.
    pub(crate) fn set_resident(&self, member: MemberId, run: Option<u64>) {
        lock(&self.others).entry(member).or_default().resident = run;
    }

    pub(crate) fn is_seen_twice(&self, member: MemberId) -> bool {
        let seen = lock(&self.others).get(&member).and_then(|other| other.seen_twice);
        seen.is_some_and(|seen| seen.elapsed() < TWICE_FOR)
    }
}

impl std::fmt::Debug for Notebook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Notebook").field("directory", &self.directory).finish_non_exhaustive()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nobody panics with it")
}
