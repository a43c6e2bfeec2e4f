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
const QUIET: Duration = Duration::from_millis(200);
/// The longest that saves without end are waited for: some program may write there all the time.
const SETTLED_MAX: Duration = Duration::from_secs(3);
/// How often to look where the system does not tell.
const LOOK: Duration = Duration::from_secs(2);

/// Tells of changes in some directories.
pub struct Watcher {
    system: RecommendedWatcher,
    saved: Receiver<()>,
    dirs: BTreeSet<PathBuf>,
    /// Whether the system tells of all of them.
    is_told: bool,
}

impl Watcher {
    pub fn new() -> Result<Self> {
        // One word is enough, however much has changed.
        let (tell, saved) = channel(1);
        let on_event = move |event: notify::Result<Event>| {
            // When events were lost, something has changed as well.
            if event.is_ok_and(|event| is_change(event.kind)) {
                let _ = tell.try_send(());
            }
        };
        let system = notify::recommended_watcher(on_event);
        let system = system.context("the system does not tell when files are saved")?;
        Ok(Self { system, saved, dirs: BTreeSet::new(), is_told: true })
    }

    /// Tells of changes in these directories from now on. Returns why some of them must be looked at now and
    /// then instead, if that is new.
    pub fn look_at(&mut self, dirs: BTreeSet<PathBuf>) -> Option<String> {
        for gone in self.dirs.difference(&dirs) {
            // The system may have forgotten it with the directory.
            let _ = self.system.unwatch(gone);
        }
        // Also those that were there: the directory may be another one of the same name.
        let watched = dirs.iter().map(|dir| self.system.watch(dir, RecursiveMode::NonRecursive));
        let failed = watched.filter_map(Result::err);
        let failed = failed.filter(|error| !matches!(error.kind, notify::ErrorKind::PathNotFound));
        let failed = failed.last();
        self.dirs = dirs;
        let was_told = std::mem::replace(&mut self.is_told, failed.is_none());
        failed.filter(|_| was_told).map(|error| error.to_string())
    }

    /// Waits until something was saved, and nothing more is.
    ///
    /// Cancel safety: a save may be forgotten when the future is dropped.
    pub async fn saved(&mut self) {
        if !self.is_told {
            let _ = timeout(LOOK, self.saved.recv()).await;
        } else if self.saved.recv().await.is_none() {
            sleep(LOOK).await;
        }
        self.settled().await;
    }

    /// Waits until nothing more is saved: a switch of branches takes its time.
    ///
    /// Cancel safety: a save may be forgotten when the future is dropped.
    pub async fn settled(&mut self) {
        let give_up = Instant::now() + SETTLED_MAX;
        while Instant::now() < give_up && timeout(QUIET, self.saved.recv()).await.is_ok() {}
    }

    /// Waits for so long; returns earlier, and `false`, when something is saved.
    ///
    /// Cancel safety: a save may be forgotten when the future is dropped.
    pub async fn is_quiet_for(&mut self, long: Duration) -> bool {
        timeout(long, self.saved.recv()).await.is_err()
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
    async fn many_saves_are_waited_for_as_one_but_not_for_ever() {
        let (tell, saved) = channel(1);
        let system =
            notify::recommended_watcher(|_: notify::Result<Event>| ()).expect("the system tells");
        let mut watcher = Watcher { system, saved, dirs: BTreeSet::new(), is_told: true };
        let write = async |times| {
            for _ in 0..times {
                let _ = tell.try_send(());
                sleep(QUIET / 2).await;
            }
        };
        let begun = Instant::now();
        tokio::join!(watcher.settled(), write(10));
        let last = QUIET / 2 * 9;
        assert!((last + QUIET..last + QUIET * 2).contains(&begun.elapsed()));
        let begun = Instant::now();
        tokio::select! {
            () = watcher.settled() => (),
            () = write(1000) => panic!("it waited for all"),
        }
        assert!(begun.elapsed() <= SETTLED_MAX + QUIET);
    }
}
