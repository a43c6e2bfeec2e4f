//! Prefetches pages of events.
//!
//! A client that replays events requests one page after another. After a large full page, the next
//! one is read while the client processes it. Events are immutable, so a full page never becomes
//! stale.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use synod_store::{KeyspaceId, Position};
use synod_task::{TaskKind, Tasks};
use tokio::sync::oneshot;

/// The maximum number of prefetched pages, of up to about 4 MiB each. Further readers get no
/// prefetch.
const PAGES_MAX: usize = 4;

/// The time after which an unclaimed page is dropped.
const PAGE_TTL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PageKey {
    pub(crate) keyspace: KeyspaceId,
    pub(crate) after: Position,
    pub(crate) limit: usize,
}

/// A page of events, encoded as a response body.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct EncodedPage {
    pub(crate) body: Vec<u8>,
    /// The last position that was scanned.
    pub(crate) position: Position,
    /// Whether no further event would fit.
    pub(crate) is_full: bool,
}

/// Gives a prefetch task the channel on which to send its page.
type PageClaim = oneshot::Sender<oneshot::Sender<EncodedPage>>;

/// The prefetched pages that have not been claimed.
#[derive(Default)]
pub(crate) struct Prefetcher(Mutex<Vec<(PageKey, PageClaim)>>);

impl Prefetcher {
    /// Runs `read` in the background to produce the page for `key`, unless [`PAGES_MAX`] is
    /// reached.
    pub(crate) fn start(
        &self,
        tasks: &Tasks,
        key: PageKey,
        read: impl Future<Output = Option<EncodedPage>> + Send + 'static,
    ) {
        let mut pages = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        pages.retain(|(_, claim)| !claim.is_closed());
        if pages.len() >= PAGES_MAX {
            return;
        }
        let (claim, claimed) = oneshot::channel();
        pages.push((key, claim));
        tasks.spawn(TaskKind::transient("events-ahead"), async move {
            // A partial page would miss events that are published before it is claimed.
            if let Some(page) = read.await.filter(|page| page.is_full)
                && let Ok(Ok(reader)) = tokio::time::timeout(PAGE_TTL, claimed).await
            {
                let _ = reader.send(page);
            }
        });
    }

    /// Returns the page for `key` if it was prefetched, is full and `is_valid` holds. `is_valid` is
    /// polled only if a prefetch exists.
    pub(crate) async fn take(
        &self,
        key: PageKey,
        is_valid: impl Future<Output = bool>,
    ) -> Option<EncodedPage> {
        let (reader, page) = oneshot::channel();
        self.claim(key)?.send(reader).ok()?;
        if !is_valid.await {
            return None;
        }
        page.await.ok()
    }

    fn claim(&self, key: PageKey) -> Option<PageClaim> {
        let mut pages = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let index = pages.iter().position(|(other, claim)| *other == key && !claim.is_closed())?;
        Some(pages.swap_remove(index).1)
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    fn page_key(keyspace: u32, after: u64) -> PageKey {
        PageKey { keyspace: KeyspaceId::new(keyspace), after: Position::new(after), limit: 10 }
    }

    fn page(is_full: bool) -> Option<EncodedPage> {
        Some(EncodedPage { body: b"events".into(), position: Position::new(20), is_full })
    }

    #[tokio::test]
    async fn serves_full_page_once_for_exact_key() {
        let (prefetcher, tasks) = (Prefetcher::default(), Tasks::new());
        prefetcher.start(&tasks, page_key(1, 10), async { page(true) });
        prefetcher.start(&tasks, page_key(1, 20), async { page(false) });
        for other in [
            page_key(2, 10),
            page_key(1, 11),
            PageKey { limit: 9, ..page_key(1, 10) },
            page_key(1, 20),
        ] {
            assert_eq!(prefetcher.take(other, ready(true)).await, None, "{other:?}");
        }
        assert_eq!(prefetcher.take(page_key(1, 10), ready(true)).await, page(true));
        assert_eq!(prefetcher.take(page_key(1, 10), ready(true)).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn limits_number_and_lifetime_of_pages() {
        let (prefetcher, tasks) = (Prefetcher::default(), Tasks::new());
        for after in 0..100 {
            prefetcher.start(&tasks, page_key(1, after), async { page(true) });
        }
        assert_eq!(tasks.running().len(), PAGES_MAX);
        tokio::time::sleep(2 * PAGE_TTL).await;
        assert_eq!(prefetcher.take(page_key(1, 0), ready(true)).await, None);
        prefetcher.start(&tasks, page_key(1, 0), async { page(true) });
        assert_eq!(prefetcher.take(page_key(1, 0), ready(true)).await, page(true));
    }
}
