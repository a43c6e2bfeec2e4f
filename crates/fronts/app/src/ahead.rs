//! Answers that are made before they are asked for.
//!
//! Whoever replays asks for a page, works on it, and asks for the next. So after a large full page the next one is
//! read meanwhile. Events never change, so a full page is the same whenever it is made.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use synod_store::{KeyspaceId, Position};
use synod_task::{TaskKind, Tasks};
use tokio::sync::oneshot;

/// Pages that are made or wait at once. Each has about 4 MiB at most; further readers go without.
const PAGES_MAX: usize = 4;

/// How long a page waits for its reader.
const PATIENCE: Duration = Duration::from_secs(1);

/// Which page is meant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) keyspace: KeyspaceId,
    pub(crate) after: Position,
    pub(crate) limit: usize,
}

/// An answer with events.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Page {
    pub(crate) body: Vec<u8>,
    /// Up to where was looked.
    pub(crate) position: Position,
    /// Whether no further event would fit.
    pub(crate) is_full: bool,
}

/// How to tell the task that has a page where to send it.
type Claim = oneshot::Sender<oneshot::Sender<Page>>;

/// The pages that nobody has asked for yet.
#[derive(Default)]
pub(crate) struct Ahead(Mutex<Vec<(Place, Claim)>>);

impl Ahead {
    /// Has `read` make the page at a place, if there is room.
    pub(crate) fn begin(
        &self,
        tasks: &Tasks,
        place: Place,
        read: impl Future<Output = Option<Page>> + Send + 'static,
    ) {
        let mut pages = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        pages.retain(|(_, claim)| !claim.is_closed());
        if pages.len() >= PAGES_MAX {
            return;
        }
        let (claim, claimed) = oneshot::channel();
        pages.push((place, claim));
        tasks.spawn(TaskKind::transient("events-ahead"), async move {
            // One that is not full would lack what comes before it is asked for.
            if let Some(page) = read.await.filter(|page| page.is_full)
                && let Ok(Ok(reader)) = tokio::time::timeout(PATIENCE, claimed).await
            {
                let _ = reader.send(page);
            }
        });
    }

    /// The page at a place, if it was begun and turns out full. `is_valid` is asked meanwhile, only if it was begun.
    pub(crate) async fn take(
        &self,
        place: Place,
        is_valid: impl Future<Output = bool>,
    ) -> Option<Page> {
        let (reader, page) = oneshot::channel();
        self.claim(place)?.send(reader).ok()?;
        if !is_valid.await {
            return None;
        }
        page.await.ok()
    }

    fn claim(&self, place: Place) -> Option<Claim> {
        let mut pages = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let nth = pages.iter().position(|(at, claim)| *at == place && !claim.is_closed())?;
        Some(pages.swap_remove(nth).1)
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    fn place(keyspace: u32, after: u64) -> Place {
        Place { keyspace: KeyspaceId::new(keyspace), after: Position::new(after), limit: 10 }
    }

    fn page(is_full: bool) -> Option<Page> {
        Some(Page { body: b"events".into(), position: Position::new(20), is_full })
    }

    #[tokio::test]
    async fn a_full_page_is_given_once_and_only_for_its_place() {
        let (ahead, tasks) = (Ahead::default(), Tasks::new());
        ahead.begin(&tasks, place(1, 10), async { page(true) });
        ahead.begin(&tasks, place(1, 20), async { page(false) });
        for other in [place(2, 10), place(1, 11), Place { limit: 9, ..place(1, 10) }, place(1, 20)]
        {
            assert_eq!(ahead.take(other, ready(true)).await, None, "{other:?}");
        }
        assert_eq!(ahead.take(place(1, 10), ready(true)).await, page(true));
        assert_eq!(ahead.take(place(1, 10), ready(true)).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn few_pages_wait_and_not_for_long() {
        let (ahead, tasks) = (Ahead::default(), Tasks::new());
        for after in 0..100 {
            ahead.begin(&tasks, place(1, after), async { page(true) });
        }
        assert_eq!(tasks.running().len(), PAGES_MAX);
        tokio::time::sleep(2 * PATIENCE).await;
        assert_eq!(ahead.take(place(1, 0), ready(true)).await, None);
        ahead.begin(&tasks, place(1, 0), async { page(true) });
        assert_eq!(ahead.take(place(1, 0), ready(true)).await, page(true));
    }
}
