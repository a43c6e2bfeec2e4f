//! Reads an app's events sequentially from a position.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::maybe_done;
use synod_keyspace::Error as KeyspaceError;
use synod_rest::Problem;
use synod_store::{
    Consistency, Error as StoreError, Position, RecordSelector, RecordsRequest, StoredRecord,
    batch_requests,
};
use tokio::time::Instant;

use super::list_encoder::EventListEncoder;
use super::query::EventFilter;
use crate::prefetch::{EncodedPage, PageKey};
use crate::scope::AppScope;
use crate::state::AppApi;

/// The approximate size limits of a store read and of a response.
pub(super) const PAGE_BYTES: usize = 256 << 10;
pub(super) const RESPONSE_BYTES: usize = 4 << 20;
/// After this many bytes, the client probably wants more, so the next page is prefetched.
const PREFETCH_BYTES_MIN: usize = 64 << 10;
/// The maximum number of pages that one request scans for matches.
const PAGES_MAX: usize = 256;

/// A cursor over the events that match a filter.
pub(super) struct EventReader {
    pub(super) api: AppApi,
    pub(super) scope: AppScope,
    pub(super) filter: EventFilter,
    pub(super) after: Position,
}

impl EventReader {
    /// Returns the next page as a response body.
    pub(super) async fn into_body(
        mut self,
        limit: usize,
        wait: Duration,
    ) -> Result<Vec<u8>, Problem> {
        let page = match self.take_prefetched(limit).await {
            Some(page) => page,
            None => self.page(limit, wait).await?,
        };
        if page.is_full && page.body.len() >= PREFETCH_BYTES_MIN && self.filter.matches_all() {
            Self { after: page.position, ..self }.prefetch(limit);
        }
        Ok(page.body)
    }

    async fn page(&mut self, limit: usize, wait: Duration) -> Result<EncodedPage, Problem> {
        let mut list = EventListEncoder::new();
        let on_batch = |events: Vec<_>, more| list.add(&events, more, RESPONSE_BYTES);
        let count = self.read(limit, wait, on_batch).await?;
        let body = list.finish(&format!(r#""position":{}"#, self.after.get()));
        Ok(EncodedPage { body, position: self.after, is_full: count == limit })
    }

    fn page_key(&self, limit: usize) -> PageKey {
        PageKey { keyspace: self.scope.keyspace, after: self.after, limit }
    }

    fn prefetch(mut self, limit: usize) {
        let (api, key) = (self.api.clone(), self.page_key(limit));
        let read = async move { self.page(limit, Duration::ZERO).await.ok() };
        api.prefetcher().start(api.tasks(), key, read);
    }

    /// Returns the next page if it was prefetched and its events are still retained.
    async fn take_prefetched(&self, limit: usize) -> Option<EncodedPage> {
        if !self.filter.matches_all() {
            return None;
        }
        let (keyspace, selector) =
            (self.scope.keyspace, RecordSelector::BackwardFrom(self.after.next()));
        let first = RecordsRequest { keyspace, selector, bytes_max: 1, wait: Duration::ZERO };
        let is_retained =
            async { self.api.store().records(first, Consistency::Linearizable).await.is_ok() };
        self.api.prefetcher().take(self.page_key(limit), is_retained).await
    }

    /// Returns up to `limit` events, waiting up to `wait` for the first.
    pub(super) async fn next(
        &mut self,
        limit: usize,
        wait: Duration,
    ) -> Result<Vec<Arc<StoredRecord>>, Problem> {
        let mut found = Vec::new();
        self.read(limit, wait, |events, _| found.extend(events)).await?;
        Ok(found)
    }

    /// Like `next`, but passes the events to `on_batch` in batches, each with an estimate of how
    /// many may follow. Returns the total count.
    async fn read(
        &mut self,
        limit: usize,
        wait: Duration,
        mut on_batch: impl FnMut(Vec<Arc<StoredRecord>>, usize),
    ) -> Result<usize, Problem> {
        let (deadline, mut bytes, mut count, mut batch) = (Instant::now() + wait, 0, 0, Vec::new());
        'pages: for _ in 0..PAGES_MAX {
            if count >= limit || bytes >= RESPONSE_BYTES {
                break;
            }
            let remaining = deadline.saturating_duration_since(Instant::now());
            let request = RecordsRequest {
                keyspace: self.scope.keyspace,
                selector: RecordSelector::After(self.after),
                bytes_max: PAGE_BYTES,
                wait: if count == 0 { remaining } else { Duration::ZERO },
            };
            let mut page =
                pin!(maybe_done(self.api.store().records(request, Consistency::Linearizable)));
            if bytes >= PREFETCH_BYTES_MIN {
                // Start the next read, so that the store's threads run it while this thread encodes
                // the batch.
                batch_requests(|| page.as_mut().now_or_never());
                on_batch(std::mem::take(&mut batch), limit - count);
            }
            tokio::select! {
                () = page.as_mut() => {}
                () = self.api.tasks().cancelled() => break,
            }
            let page = match page.take_output().expect("the read has completed") {
                // A read from the start skips to the oldest retained event.
                Err(StoreError::Rejected(KeyspaceError::RecordsDropped { oldest }))
                    if self.after == Position::ZERO && oldest > Position::new(1) =>
                {
                    self.after = Position::new(oldest.get() - 1);
                    continue;
                }
                page => page.map_err(|error| self.scope.store_problem(error))?,
            };
            let is_end = page.records.is_empty();
            for record in page.records {
                if count >= limit {
                    break 'pages;
                }
                self.after = record.position;
                if self.filter.matches(&record) {
                    bytes += record.record.body.len();
                    count += 1;
                    batch.push(record);
                }
            }
            self.after = self.after.max(page.next);
            if is_end && (count > 0 || remaining.is_zero()) {
                break;
            }
        }
        on_batch(batch, 0);
        Ok(count)
    }
}
