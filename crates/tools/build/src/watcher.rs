//! Notices that files are saved.
//!
//! It only tells that something may have changed; who asked looks for what it was. So it does not matter
//! how an editor saves, whether by writing, by renaming or both, and a switch of branches is one change.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use notify::event::{AccessKind, AccessMode};
use notify::{Event, EventKind, RecommendedWatcher, RecursiveMode, Watcher as _};
use tokio::sync::mpsc::{Receiver, channel};
use tokio::time::{Instant, sleep, timeout};

/// After a save this long without another one, it is over.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// The longest that saves without end are waited for: some program may write there all the time.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(3);
/// How often to look where the system does not tell.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Tells of changes in some directories.
pub struct FileWatcher {
    inner: RecommendedWatcher,
    events: Receiver<()>,
    dirs: BTreeSet<PathBuf>,
    /// Whether the system tells of all of them.
    has_notifications: bool,
}

impl FileWatcher {
    pub fn new() -> Result<Self> {
        // One word is enough, however much has changed.
        let (sender, events) = channel(1);
        let on_event = move |event: notify::Result<Event>| {
            // When events were lost, something has changed as well.
            if event.is_ok_and(|event| is_change(event.kind)) {
                let _ = sender.try_send(());
            }
        };
        let inner = notify::recommended_watcher(on_event);
        let inner = inner.context("the system does not tell when files are saved")?;
        Ok(Self { inner, events, dirs: BTreeSet::new(), has_notifications: true })
    }

    /// Tells of changes in these directories from now on. Returns why some of them must be looked at now and
    /// then instead, if that is new.
    pub fn watch(&mut self, dirs: BTreeSet<PathBuf>) -> Option<String> {
        for gone in self.dirs.difference(&dirs) {
            // The system may have forgotten it with the directory.
            let _ = self.inner.unwatch(gone);
        }
        // Also those that were there: the directory may be another one of the same name.
        let watched = dirs.iter().map(|dir| self.inner.watch(dir, RecursiveMode::NonRecursive));
        let failed = watched.filter_map(Result::err);
        let failed = failed.filter(|error| !matches!(error.kind, notify::ErrorKind::PathNotFound));
        let failed = failed.last();
        self.dirs = dirs;
        let had_notifications = std::mem::replace(&mut self.has_notifications, failed.is_none());
        failed.filter(|_| had_notifications).map(|error| error.to_string())
    }

    /// Waits until something was saved, and nothing more is.
    ///
    /// Cancel safety: a save may be forgotten when the future is dropped.
    pub async fn changed(&mut self) {
        if !self.has_notifications {
            let _ = timeout(POLL_INTERVAL, self.events.recv()).await;
        } else if self.events.recv().await.is_none() {
            sleep(POLL_INTERVAL).await;
        }
        self.settled().await;
    }

    /// Waits until nothing more is saved: a switch of branches takes its time.
    ///
    /// Cancel safety: a save may be forgotten when the future is dropped.
    pub async fn settled(&mut self) {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        while Instant::now() < deadline && timeout(DEBOUNCE, self.events.recv()).await.is_ok() {}
    }

    /// Waits for so long; returns earlier, and `false`, when something is saved.
    ///
    /// Cancel safety: a save may be forgotten when the future is dropped.
    pub async fn is_quiet_for(&mut self, duration: Duration) -> bool {
        timeout(duration, self.events.recv()).await.is_err()
    }
}

/// Whether an event may have changed a file. To read one is an event, too, and we do so ourselves.
fn is_change(kind: EventKind) -> bool {
    match kind {
        EventKind::Access(access) => access == AccessKind::Close(AccessMode::Write),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn debounces_until_timeout() {
        let (sender, events) = channel(1);
        let inner =
            notify::recommended_watcher(|_: notify::Result<Event>| ()).expect("the system tells");
        let mut watcher =
            FileWatcher { inner, events, dirs: BTreeSet::new(), has_notifications: true };
        let write = async |times| {
            for _ in 0..times {
                let _ = sender.try_send(());
                sleep(DEBOUNCE / 2).await;
            }
        };
        let started = Instant::now();
        tokio::join!(watcher.settled(), write(10));
        let last = DEBOUNCE / 2 * 9;
        assert!((last + DEBOUNCE..last + DEBOUNCE * 2).contains(&started.elapsed()));
        let started = Instant::now();
        tokio::select! {
            () = watcher.settled() => (),
            () = write(1000) => panic!("it waited for all"),
        }
        assert!(started.elapsed() <= SETTLE_TIMEOUT + DEBOUNCE);
    }
}
