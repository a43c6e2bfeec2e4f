//! A watch: ordered reads of events, one whenever the keyspace has moved on.

use std::sync::Arc;
use std::time::Duration;

use synod_base::Revision;
use synod_byzantine::{CallResult, PbftCall};
use synod_store::{Error, Event, Watch, WatchBatch, WatchRequest};
use synod_task::TaskKind;
use tokio::sync::mpsc;

use crate::quorum::Quorum;
use crate::session::astray;

/// The pause after a read without events. Other keys of the keyspace may change all the time, and each
/// read is ordered.
const IDLE_PAUSE: Duration = Duration::from_millis(10);

/// The pause after a read without a result.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

const WATCH: TaskKind = TaskKind::errand("quorum-watch");

type Reader = mpsc::Sender<Result<WatchBatch, Error>>;

struct Page {
    batch: WatchBatch,
    is_all: bool,
}

pub(crate) async fn start(quorum: &Quorum, request: WatchRequest) -> Result<Watch, Error> {
    let page = read(quorum, &request).await?;
    let start = request.from.unwrap_or(page.batch.revision.next());
    let (reader, batches) = mpsc::channel(1);
    let client = quorum.clone();
    quorum.tasks().spawn(WATCH, async move {
        let ended = tokio::select! {
            // In this order, because a reader that is gone wants nothing.
            biased;
            () = reader.closed() => return,
            ended = follow(&client, request, page, &reader) => ended,
        };
        drop(reader.send(Err(ended)).await);
    });
    Ok(Watch::new(batches, start))
}

/// Delivers `page` and all that follows it, until an error ends the watch.
async fn follow(
    quorum: &Quorum,
    mut request: WatchRequest,
    mut page: Page,
    reader: &Reader,
) -> Error {
    let mut bell = quorum.bells().listen(request.keyspace);
    loop {
        let from: Revision = page.batch.revision.next().max(request.from.unwrap_or_default());
        request.from = Some(from);
        match page.batch.events.is_empty() {
            true => tokio::time::sleep(IDLE_PAUSE).await,
            false => drop(reader.send(Ok(page.batch)).await),
        }
        if page.is_all {
            // The client keeps the bell as long as anyone listens.
            let _ = bell.wait_for(|reached| *reached >= from).await;
        }
        page = loop {
            match read(quorum, &request).await {
                Ok(page) => break page,
                Err(Error::Busy | Error::Unknown { .. }) => tokio::time::sleep(RETRY_PAUSE).await,
                Err(error) => return error,
            }
        };
    }
}

/// Reads whole revisions. One that is longer than a page takes several.
async fn read(quorum: &Quorum, request: &WatchRequest) -> Result<Page, Error> {
    let mut events: Vec<Arc<Event>> = Vec::new();
    loop {
        let WatchRequest { keyspace, range, from } = request.clone();
        let skip = u32::try_from(events.len()).unwrap_or(u32::MAX);
        let call = PbftCall::Events { keyspace, range, from, skip };
        let CallResult::Events { events: more, revision, is_caught_up: is_all } =
            quorum.answer(call).await?
        else {
            return Err(astray());
        };
        events.extend(more.into_iter().map(Arc::new));
        let whole = events.partition_point(|event| event.kv.mod_revision <= revision);
        if whole > 0 || events.is_empty() {
            events.truncate(whole);
            return Ok(Page { batch: WatchBatch { events, revision }, is_all });
        }
    }
}
