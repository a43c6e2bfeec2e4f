//! Queries an app's logs: merges its slots by time, and optionally follows new output.

pub(crate) mod remote;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_sys::directory::DirectoryWatch;
use tokio::sync::mpsc;

use self::remote::{ClusterLogs, LogEvent, LogSender, LoggedServices};
use crate::cursor::SlotCursor;
use crate::filter::{LevelTracker, LogFilter};
use crate::line::LogLine;
use crate::tail::TailBuffer;

/// The number of lines buffered for a slow consumer. When the buffer is full, reading pauses and
/// the lines stay on disk.
const CHANNEL_CAPACITY: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogQuery {
    pub app: String,
    /// Only these services; all of them when empty.
    pub services: Vec<String>,
    /// Only this instance.
    pub instance: Option<String>,
    /// Only lines printed at or after this time, in milliseconds since the Unix epoch.
    pub since_ms: Option<u64>,
    /// Only lines that match this filter.
    pub filter: LogFilter,
    /// Only this many of the most recent existing lines, at most 100,000; `None` for all.
    pub tail: Option<usize>,
    /// Whether to keep returning new lines as they are printed.
    pub follow: bool,
    /// Whether a line that was returned in part is returned again in full once it is complete.
    pub whole_lines: bool,
    /// The delay for batching new lines while following.
    pub batch_delay: Duration,
}

impl LogQuery {
    /// Creates a query for all existing output of an app.
    pub fn new(app: impl Into<String>) -> Self {
        Self { app: app.into(), ..Self::default() }
    }

    /// Checks the time, instance and content of a line. `levels` must see a slot's lines in order.
    pub fn matches(&self, levels: &mut LevelTracker, line: &LogLine) -> bool {
        self.since_ms.is_none_or(|since_ms| line.at_us / 1000 >= since_ms)
            && self.instance.as_ref().is_none_or(|instance| *instance == line.instance)
            && self.filter.matches(levels, line)
    }
}

/// Reads the logs kept in a data directory, which needs no daemon, or those of a cluster.
#[derive(Clone, Debug)]
pub struct LogReader {
    logs_dir: PathBuf,
    cluster: Option<Arc<dyn ClusterLogs>>,
}

impl LogReader {
    #[must_use]
    pub fn new(data_dir: &Path) -> Self {
        Self { logs_dir: data_dir.join("logs"), cluster: None }
    }

    /// Sends queries to `cluster`. They must then start inside a Tokio runtime.
    #[must_use]
    pub fn with_cluster(self, cluster: Arc<dyn ClusterLogs>) -> Self {
        Self { cluster: Some(cluster), ..self }
    }

    #[must_use]
    pub fn covers_cluster(&self) -> bool {
        self.cluster.is_some()
    }

    /// Like [`Self::services`], on all nodes that queries cover.
    pub async fn all_services(&self) -> io::Result<LoggedServices> {
        match &self.cluster {
            Some(cluster) => cluster.services().await,
            None => self.services(),
        }
    }

    /// Returns the services that have logs on this machine, whether or not they are running.
    ///
    /// # Errors
    /// Fails if the data directory cannot be read.
    pub fn services(&self) -> io::Result<LoggedServices> {
        let apps = directories(&self.logs_dir)?.into_iter().map(|(app, directory)| {
            let services = directories(&directory)?.into_iter().map(|(service, _)| service);
            Ok((app, services.collect()))
        });
        apps.collect()
    }

    /// Starts a query. The lines of one slot keep their order, and slots are merged by time.
    ///
    /// # Errors
    /// Fails if the system is out of threads, file descriptors or inotify watches.
    pub fn query(&self, query: LogQuery) -> io::Result<LogLines> {
        let (sender, lines) = mpsc::channel(CHANNEL_CAPACITY);
        if let Some(cluster) = self.cluster.clone() {
            tokio::spawn(async move {
                tokio::select! {
                    () = sender.closed() => {}
                    result = cluster.run(query, sender.clone()) => if let Err(error) = result {
                        let _ = sender.send(Err(error)).await;
                    }
                }
            });
            return Ok(LogLines { lines, cluster: self.cluster.clone(), _cancel: None });
        }
        let (cancelled, cancel) = synod_sys::spawn::pipe()?;
        let mut merger = SlotMerger::new(self.logs_dir.clone(), query)?;
        // Reading and watching files blocks, so use a thread. It exits when `LogLines` is dropped.
        std::thread::Builder::new().name("synod-logs".into()).spawn(move || {
            if let Err(error) = merger.run(&sender, &cancelled) {
                let _ = sender.blocking_send(Err(error));
            }
        })?;
        Ok(LogLines { lines, cluster: None, _cancel: Some(cancel) })
    }
}

/// The lines of a running query. Dropping this cancels the query.
#[derive(Debug)]
pub struct LogLines {
    lines: mpsc::Receiver<io::Result<LogEvent>>,
    cluster: Option<Arc<dyn ClusterLogs>>,
    /// Closing it wakes the reading thread.
    _cancel: Option<OwnedFd>,
}

impl LogLines {
    /// Returns the next line, or `None` after the last. A following query has no last line.
    ///
    /// Cancel safety: nothing is lost when the future is dropped.
    ///
    /// # Errors
    /// Fails if a segment cannot be read, which ends the query.
    pub async fn next(&mut self) -> io::Result<Option<LogLine>> {
        while let Some(event) = self.next_event().await? {
            match (event, &self.cluster) {
                (LogEvent::Line(line), _) => return Ok(Some(line)),
                (LogEvent::NodeMissing(message), Some(cluster)) => cluster.report_missing(&message),
                _ => {}
            }
        }
        Ok(None)
    }

    /// Like [`Self::next`], but also returns the events between the lines.
    pub async fn next_event(&mut self) -> io::Result<Option<LogEvent>> {
        self.lines.recv().await.transpose()
    }
}

/// Merges the slots of a query by time.
struct SlotMerger {
    logs_dir: PathBuf,
    query: LogQuery,
    slots: BTreeMap<PathBuf, SlotReader>,
    watch: Option<DirectoryWatch>,
}

struct SlotReader {
    cursor: SlotCursor,
    next: Option<LogLine>,
    levels: LevelTracker,
    /// Whether the cursor has reached the end since the last file change.
    exhausted: bool,
}

struct ReceiverDropped;

impl SlotMerger {
    fn new(logs_dir: PathBuf, query: LogQuery) -> io::Result<Self> {
        let watch = if query.follow { Some(DirectoryWatch::new()?) } else { None };
        Ok(Self { logs_dir, query, slots: BTreeMap::new(), watch })
    }

    fn run(&mut self, sender: &LogSender, cancelled: &OwnedFd) -> io::Result<()> {
        self.find_slots(StartPosition::FromQuery)?;
        if self.send_existing(sender)?.is_err()
            || sender.blocking_send(Ok(LogEvent::CaughtUp)).is_err()
        {
            return Ok(());
        }
        for slot in self.slots.values_mut() {
            slot.cursor.clear_end();
            slot.exhausted = false;
        }
        while self.watch.is_some() {
            // All output of a slot that appears now is newer than the query.
            self.find_slots(StartPosition::Beginning)?;
            if self.send_all(sender)?.is_err() {
                return Ok(());
            }
            let watch = self.watch.as_ref().expect("checked by the loop condition");
            watch.wait(cancelled.as_fd(), None)?;
            // Each round lists all directories of the app, so limit the rate of rounds.
            std::thread::sleep(self.query.batch_delay);
            if sender.is_closed() {
                return Ok(());
            }
            self.slots.values_mut().for_each(|slot| slot.exhausted = false);
        }
        Ok(())
    }

    /// Sends the lines that existed when the query started.
    fn send_existing(&mut self, sender: &LogSender) -> io::Result<Result<(), ReceiverDropped>> {
        let Some(tail) = self.query.tail else { return self.send_all(sender) };
        let mut tail = TailBuffer::new(tail);
        while let Some(line) = self.next(sender)? {
            tail.push(line);
        }
        for line in tail.into_lines() {
            if sender.blocking_send(Ok(LogEvent::Line(line))).is_err() {
                return Ok(Err(ReceiverDropped));
            }
        }
        Ok(Ok(()))
    }

    fn send_all(&mut self, sender: &LogSender) -> io::Result<Result<(), ReceiverDropped>> {
        while let Some(line) = self.next(sender)? {
            if sender.blocking_send(Ok(LogEvent::Line(line))).is_err() {
                return Ok(Err(ReceiverDropped));
            }
        }
        Ok(Ok(()))
    }

    /// Returns the earliest unread matching line of all slots.
    fn next(&mut self, sender: &LogSender) -> io::Result<Option<LogLine>> {
        for slot in self.slots.values_mut() {
            // Check for cancellation, or a flood of non-matching lines would keep the thread alive.
            while slot.next.is_none() && !slot.exhausted && !sender.is_closed() {
                match slot.cursor.next()? {
                    Some(line) if self.query.matches(&mut slot.levels, &line) => {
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

    /// Opens a cursor for each new slot.
    fn find_slots(&mut self, start: StartPosition) -> io::Result<()> {
        // Watch each directory before listing it, so that no new entry is missed.
        if let Some(watch) = &self.watch {
            fs::create_dir_all(&self.logs_dir)?;
            watch.add(&self.logs_dir)?;
        }
        let app = self.logs_dir.join(&self.query.app);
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
            // Seek by line count only without filters, because the last lines may not match.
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

/// The position at which to start reading a slot.
#[derive(Clone, Copy)]
enum StartPosition {
    /// The oldest retained record.
    Beginning,
    /// The position given by the query's `tail` or `since_ms`.
    FromQuery,
}

/// Returns the names and paths of the subdirectories, or none if `parent` does not exist.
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
