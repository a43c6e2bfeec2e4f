//! Watches directories for file changes.
//!
//! The watcher only signals that something may have changed, and the caller rescans. This works
//! whether editors save by writing or renaming, and makes a branch switch one change.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use notify::event::{AccessKind, AccessMode};
use notify::{Event, EventKind, RecommendedWatcher, RecursiveMode, Watcher as _};
use tokio::sync::mpsc::{Receiver, channel};
use tokio::time::{Instant, sleep, timeout};

/// A burst of changes ends after this long without an event.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// The longest wait for a burst to end, since a program may write continuously.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(3);
/// Used if notifications are unavailable.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub struct FileWatcher {
    inner: RecommendedWatcher,
    events: Receiver<()>,
    dirs: BTreeSet<PathBuf>,
    /// Whether the OS sends notifications for all of `dirs`.
    has_notifications: bool,
}

impl FileWatcher {
    pub fn new() -> Result<Self> {
        // One pending signal covers any number of changes.
        let (sender, events) = channel(1);
        let on_event = move |event: notify::Result<Event>| {
            // An event that reports lost events counts as a change too.
            if event.is_ok_and(|event| is_change(event.kind)) {
                let _ = sender.try_send(());
            }
        };
        let inner = notify::recommended_watcher(on_event);
        let inner = inner.context("failed to start the file watcher")?;
        Ok(Self { inner, events, dirs: BTreeSet::new(), has_notifications: true })
    }

    /// Replaces the set of watched directories. Returns the reason if this call makes the watcher
    /// fall back to polling.
    pub fn watch(&mut self, dirs: BTreeSet<PathBuf>) -> Option<String> {
        for gone in self.dirs.difference(&dirs) {
            // The watch may have been removed with the directory.
            let _ = self.inner.unwatch(gone);
        }
        // Renew existing watches too, because a directory may have been recreated.
        let watched = dirs.iter().map(|dir| self.inner.watch(dir, RecursiveMode::NonRecursive));
        let failed = watched.filter_map(Result::err);
        let failed = failed.filter(|error| !matches!(error.kind, notify::ErrorKind::PathNotFound));
        let failed = failed.last();
        self.dirs = dirs;
        let had_notifications = std::mem::replace(&mut self.has_notifications, failed.is_none());
        failed.filter(|_| had_notifications).map(|error| error.to_string())
    }

    /// Waits for a burst of changes to start and end.
    ///
    /// Cancel safety: dropping the future may lose a change.
    pub async fn changed(&mut self) {
        if !self.has_notifications {
            let _ = timeout(POLL_INTERVAL, self.events.recv()).await;
        } else if self.events.recv().await.is_none() {
            sleep(POLL_INTERVAL).await;
        }
        self.settled().await;
    }

    /// Waits for the current burst of changes, such as a branch switch, to end.
    ///
    /// Cancel safety: dropping the future may lose a change.
    pub async fn settled(&mut self) {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        while Instant::now() < deadline && timeout(DEBOUNCE, self.events.recv()).await.is_ok() {}
    }

    /// Waits for `duration`. Returns `false` early if a file changes.
    ///
    /// Cancel safety: dropping the future may lose a change.
    pub async fn is_quiet_for(&mut self, duration: Duration) -> bool {
        timeout(duration, self.events.recv()).await.is_err()
    }
}

/// Returns whether an event may have changed a file. Reads, including our own, also produce events.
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
            notify::recommended_watcher(|_: notify::Result<Event>| ()).expect("create watcher");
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
            () = write(1000) => panic!("debouncing did not time out"),
        }
        assert!(started.elapsed() <= SETTLE_TIMEOUT + DEBOUNCE);
    }
}
