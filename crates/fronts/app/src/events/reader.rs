//! Reading an app's events on from a position.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::maybe_done;
use synod_keyspace::Error as Refused;
use synod_rest::Problem;
use synod_store::{
    Consistency, Error as StoreError, Position, RecordSelector, RecordsRequest, StoredRecord, batch,
};
use tokio::time::Instant;

use super::list::List;
use super::query::Filter;
use crate::ahead::{Page, Place};
use crate::state::AppApi;
use crate::whose::Whose;

/// About how many bytes are read from the store at once, and how many an answer has.
pub(super) const PAGE_BYTES: usize = 256 << 10;
pub(super) const ANSWER_BYTES: usize = 4 << 20;
/// Whoever has got so many bytes is taken to want more, which is read meanwhile.
const AHEAD_BYTES_MIN: usize = 64 << 10;
/// How much one request looks through for events that are few.
const PAGES_MAX: usize = 256;

/// Reads on, and knows how far it has looked.
pub(super) struct Reader {
    pub(super) api: AppApi,
    pub(super) whose: Whose,
    pub(super) filter: Filter,
    pub(super) after: Position,
}

impl Reader {
    /// The next events as the body of an answer.
    pub(super) async fn answer(mut self, limit: usize, wait: Duration) -> Result<Vec<u8>, Problem> {
        let page = match self.take_ahead(limit).await {
            Some(page) => page,
            None => self.page(limit, wait).await?,
        };
        if page.is_full && page.body.len() >= AHEAD_BYTES_MIN && self.filter.fits_all() {
            Self { after: page.position, ..self }.read_ahead(limit);
        }
        Ok(page.body)
    }

    async fn page(&mut self, limit: usize, wait: Duration) -> Result<Page, Problem> {
        let mut list = List::new();
        let take = |events: Vec<_>, more| list.add(&events, more, ANSWER_BYTES);
        let count = self.read(limit, wait, take).await?;
        let body = list.end(&format!(r#""position":{}"#, self.after.get()));
        Ok(Page { body, position: self.after, is_full: count == limit })
    }

    fn place(&self, limit: usize) -> Place {
        Place { keyspace: self.whose.keyspace, after: self.after, limit }
    }

    fn read_ahead(mut self, limit: usize) {
        let (api, place) = (self.api.clone(), self.place(limit));
        let read = async move { self.page(limit, Duration::ZERO).await.ok() };
        api.ahead().begin(api.tasks(), place, read);
    }

    /// The next answer, if it was read ahead and its events are still kept.
    async fn take_ahead(&self, limit: usize) -> Option<Page> {
        if !self.filter.fits_all() {
            return None;
        }
        let (keyspace, pick) =
            (self.whose.keyspace, RecordSelector::BackwardFrom(self.after.next()));
        let first = RecordsRequest { keyspace, selector: pick, bytes_max: 1, wait: Duration::ZERO };
        let is_kept =
            async { self.api.store().records(first, Consistency::Linearizable).await.is_ok() };
        self.api.ahead().take(self.place(limit), is_kept).await
    }

    /// The next events, at most `limit`. Waits for the first one when there is none yet.
    pub(super) async fn next(
        &mut self,
        limit: usize,
        wait: Duration,
    ) -> Result<Vec<Arc<StoredRecord>>, Problem> {
        let mut found = Vec::new();
        self.read(limit, wait, |events, _| found.extend(events)).await?;
        Ok(found)
    }

    /// Hands the same to `take` in parts, each with about how many may follow. Answers how many they were.
    async fn read(
        &mut self,
        limit: usize,
        wait: Duration,
        mut take: impl FnMut(Vec<Arc<StoredRecord>>, usize),
    ) -> Result<usize, Problem> {
        let (ends, mut bytes, mut count, mut part) = (Instant::now() + wait, 0, 0, Vec::new());
        'pages: for _ in 0..PAGES_MAX {
            if count >= limit || bytes >= ANSWER_BYTES {
                break;
            }
            let left = ends.saturating_duration_since(Instant::now());
            let request = RecordsRequest {
                keyspace: self.whose.keyspace,
                selector: RecordSelector::After(self.after),
                bytes_max: PAGE_BYTES,
                wait: if count == 0 { left } else { Duration::ZERO },
            };
            let mut page =
                pin!(maybe_done(self.api.store().records(request, Consistency::Linearizable)));
            if bytes >= AHEAD_BYTES_MIN {
                // The store's threads read on while this one works on what has come.
                batch_requests(|| page.as_mut().now_or_never());
                take(std::mem::take(&mut part), limit - count);
            }
            tokio::select! {
                () = page.as_mut() => {}
                () = self.api.tasks().cancelled() => break,
            }
            let page = match page.take_output().expect("it was waited for") {
                // The start is where there is something.
                Err(StoreError::Rejected(Refused::RecordsDropped { oldest }))
                    if self.after == Position::ZERO && oldest > Position::new(1) =>
                {
                    self.after = Position::new(oldest.get() - 1);
                    continue;
                }
                page => page.map_err(|error| self.whose.refused(error))?,
            };
            let is_end = page.records.is_empty();
            for record in page.records {
                if count >= limit {
                    break 'pages;
                }
                self.after = record.position;
                if self.filter.fits(&record) {
                    bytes += record.record.body.len();
                    count += 1;
                    part.push(record);
                }
            }
            self.after = self.after.max(page.next);
            if is_end && (count > 0 || left.is_zero()) {
                break;
            }
        }
        take(part, 0);
        Ok(count)
    }
}
