//! Reading an app's output: its slots merged by time, to the end or on and on.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_sys::directory::DirectoryWatch;
use tokio::sync::mpsc;

use crate::cursor::SlotCursor;
use crate::filter::{LevelTracker, LogFilter};
use crate::line::LogLine;
use crate::record::LogStream;

/// Lines that wait for a slow reader. Past them reading the segments pauses; nothing is lost, for
/// they are on disk.
const CHANNEL_CAPACITY: usize = 256;
/// A longer tail is cut to this: its lines are held in memory until the last one is known.
const TAIL_LINES_MAX: usize = 100_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogQuery {
    pub app: String,
    /// Only these services; all of them when empty.
    pub services: Vec<String>,
    /// Only this instance.
    pub instance: Option<String>,
    /// Only lines printed at or after this time, in milliseconds since the Unix epoch.
    pub since_ms: Option<u64>,
    /// Only lines that say this.
    pub filter: LogFilter,
    /// Only the last so many of what is there now, 100,000 at most; `None` for all of it.
    pub tail: Option<usize>,
    /// Whether to go on with lines as they are printed.
    pub follow: bool,
    /// Whether a line whose beginning came before its end was there comes again at its end, whole.
    pub whole_lines: bool,
    /// While following, how long lines may wait to be read together with those that come after them.
    pub batch_delay: Duration,
}

impl LogQuery {
    /// Everything that an app printed, up to now.
    pub fn new(app: impl Into<String>) -> Self {
        Self { app: app.into(), ..Self::default() }
    }
}

/// Reads the logs kept in a data directory. Needs no daemon.
#[derive(Clone, Debug)]
pub struct LogReader {
    logs: PathBuf,
}

impl LogReader {
    /// The logs in a daemon's data directory.
    #[must_use]
    pub fn new(data_dir: &Path) -> Self {
        Self { logs: data_dir.join("logs") }
    }

    /// The apps that have printed something, running or not, and which of their services have.
    ///
    /// # Errors
    /// When the data directory can't be read.
    pub fn services(&self) -> io::Result<BTreeMap<String, BTreeSet<String>>> {
        let apps = directories(&self.logs)?.into_iter().map(|(app, directory)| {
            let services = directories(&directory)?.into_iter().map(|(service, _)| service);
            Ok((app, services.collect()))
        });
        apps.collect()
    }

    /// Starts reading. The lines of one slot come in the order of printing, those of several by
    /// time.
    ///
    /// # Errors
    /// When the system is out of threads or descriptors, or, to follow, of watches.
    pub fn query(&self, query: LogQuery) -> io::Result<LogLines> {
        let (sender, lines) = mpsc::channel(CHANNEL_CAPACITY);
        let (cancelled, cancel) = synod_sys::spawn::pipe()?;
        let mut merge = SlotMerger::new(self.logs.clone(), query)?;
        // A thread, because files and their changes are waited for by blocking. It ends with
        // `LogLines`.
        std::thread::Builder::new().name("synod-logs".into()).spawn(move || {
            if let Err(error) = merge.run(&sender, &cancelled) {
                let _ = sender.blocking_send(Err(error));
            }
        })?;
        Ok(LogLines { lines, _cancel: cancel })
    }
}

/// Lines being read; dropping it ends the reading.
#[derive(Debug)]
pub struct LogLines {
    lines: mpsc::Receiver<io::Result<LogLine>>,
    /// Closing it wakes the reading thread.
    _cancel: OwnedFd,
}

impl LogLines {
    /// The next line; `None` after the last, which never comes when following.
    ///
    /// Cancel safety: nothing is lost when the future is dropped.
    ///
    /// # Errors
    /// When the segments can't be read. Reading has ended then.
    pub async fn next(&mut self) -> io::Result<Option<LogLine>> {
        self.lines.recv().await.transpose()
    }
}

/// The slots of a query and their next lines.
struct SlotMerger {
    logs: PathBuf,
    query: LogQuery,
    slots: BTreeMap<PathBuf, SlotReader>,
    watch: Option<DirectoryWatch>,
}

struct SlotReader {
    cursor: SlotCursor,
    next: Option<LogLine>,
    levels: LevelTracker,
    /// Whether its end was reached since the last change.
    exhausted: bool,
}

/// The reader went away.
struct ReceiverDropped;

impl SlotMerger {
    fn new(logs: PathBuf, query: LogQuery) -> io::Result<Self> {
        let watch = if query.follow { Some(DirectoryWatch::new()?) } else { None };
        Ok(Self { logs, query, slots: BTreeMap::new(), watch })
    }

    fn run(
        &mut self,
        sender: &mpsc::Sender<io::Result<LogLine>>,
        cancelled: &OwnedFd,
    ) -> io::Result<()> {
        self.find_slots(StartPosition::FromQuery)?;
        if self.send_existing(sender)?.is_err() {
            return Ok(());
        }
        for slot in self.slots.values_mut() {
            slot.cursor.clear_end();
            slot.exhausted = false;
        }
        while self.watch.is_some() {
            // Slots that are new now have printed everything since the query began.
            self.find_slots(StartPosition::Beginning)?;
            if self.send_all(sender)?.is_err() {
                return Ok(());
            }
            let watch = self.watch.as_ref().expect("the loop's condition");
            watch.wait(cancelled.as_fd(), None)?;
            // Each round lists all directories of the app, so a timer bounds how often a busy one causes that.
            std::thread::sleep(self.query.batch_delay);
            if sender.is_closed() {
                return Ok(());
            }
            self.slots.values_mut().for_each(|slot| slot.exhausted = false);
        }
        Ok(())
    }

    /// Sends what is there at the start.
    fn send_existing(
        &mut self,
        sender: &mpsc::Sender<io::Result<LogLine>>,
    ) -> io::Result<Result<(), ReceiverDropped>> {
        let Some(tail) = self.query.tail else { return self.send_all(sender) };
        let tail = tail.min(TAIL_LINES_MAX);
        let mut last = VecDeque::new();
        // Words of ours take no line's place.
        let is_printed = |line: &LogLine| line.stream != LogStream::Synod;
        let mut printed = 0;
        while let Some(line) = self.next(sender)? {
            printed += usize::from(is_printed(&line));
            last.push_back(line);
            while printed > tail {
                printed -= usize::from(last.pop_front().is_some_and(|line| is_printed(&line)));
            }
        }
        for line in last {
            if sender.blocking_send(Ok(line)).is_err() {
                return Ok(Err(ReceiverDropped));
            }
        }
        Ok(Ok(()))
    }

    fn send_all(
        &mut self,
        sender: &mpsc::Sender<io::Result<LogLine>>,
    ) -> io::Result<Result<(), ReceiverDropped>> {
        while let Some(line) = self.next(sender)? {
            if sender.blocking_send(Ok(line)).is_err() {
                return Ok(Err(ReceiverDropped));
            }
        }
        Ok(Ok(()))
    }

    /// The earliest wanted line that no slot has given yet.
    fn next(&mut self, sender: &mpsc::Sender<io::Result<LogLine>>) -> io::Result<Option<LogLine>> {
        for slot in self.slots.values_mut() {
            // A flood of lines that nobody wants must not outlive the reader.
            while slot.next.is_none() && !slot.exhausted && !sender.is_closed() {
                match slot.cursor.next()? {
                    Some(line) if matches_query(&self.query, &mut slot.levels, &line) => {
                        slot.next = Some(line);
                    }
                    Some(_) => {}
                    None => slot.exhausted = true,
                }
            }
        }
        let waiting = self.slots.values_mut().filter(|slot| slot.next.is_some());
        let earliest = waiting.min_by_key(|slot| slot.next.as_ref().map(|line| line.at_us));
        Ok(earliest.and_then(|slot| slot.next.take()))
    }

    /// Takes up slots that are there and not read yet.
    fn find_slots(&mut self, start: StartPosition) -> io::Result<()> {
        // Watched before they are looked into, so that what appears in between is noticed.
        if let Some(watch) = &self.watch {
            fs::create_dir_all(&self.logs)?;
            watch.add(&self.logs)?;
        }
        let app = self.logs.join(&self.query.app);
        self.watch_if_exists(&app)?;
        for (service, directory) in directories(&app)? {
            let services = &self.query.services;
            if !services.is_empty() && !services.contains(&service) {
                continue;
            }
            self.watch_if_exists(&directory)?;
            for (name, directory) in directories(&directory)? {
                let Ok(number) = name.parse() else { continue };
                if self.slots.contains_key(&directory) {
                    continue;
                }
                self.watch_if_exists(&directory)?;
                let mut cursor = SlotCursor::new(
                    directory.clone(),
                    service.clone(),
                    number,
                    self.query.whole_lines,
                );
                if let StartPosition::FromQuery = start {
                    self.seek(&mut cursor)?;
                    cursor.set_end()?;
                    if self.query.follow {
                        cursor.watch_skipped()?;
                    }
                }
                self.slots.insert(
                    directory,
                    SlotReader {
                        cursor,
                        next: None,
                        levels: LevelTracker::default(),
                        exhausted: false,
                    },
                );
            }
        }
        Ok(())
    }

    fn seek(&self, cursor: &mut SlotCursor) -> io::Result<()> {
        match (self.query.tail, self.query.since_ms) {
            // Other lines may follow the ones asked for, so counting is for later.
            (Some(tail), _) if self.query.instance.is_none() && self.query.filter.is_empty() => {
                cursor.seek_tail(tail)
            }
            (_, Some(since_ms)) => cursor.seek_since(since_ms.saturating_mul(1000)),
            _ => Ok(()),
        }
    }

    fn watch_if_exists(&self, directory: &Path) -> io::Result<()> {
        let Some(watch) = &self.watch else { return Ok(()) };
        match watch.add(directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            added => added,
        }
    }
}

/// Where to begin in a slot.
#[derive(Clone, Copy)]
enum StartPosition {
    /// At the beginning of what is kept.
    Beginning,
    /// Where the query says.
    FromQuery,
}

fn matches_query(query: &LogQuery, levels: &mut LevelTracker, line: &LogLine) -> bool {
    query.since_ms.is_none_or(|since_ms| line.at_us / 1000 >= since_ms)
        && query.instance.as_ref().is_none_or(|instance| *instance == line.instance)
        && query.filter.matches(levels, line)
}

/// The directories in a directory, by name; none when it does not exist.
fn directories(parent: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    let entries = match fs::read_dir(parent) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir()
            && let Ok(name) = entry.file_name().into_string()
        {
            found.push((name, entry.path()));
        }
    }
    Ok(found)
}
