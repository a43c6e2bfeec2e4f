//! Implements watches by issuing an ordered event read whenever the keyspace's revision advances.

use std::sync::Arc;
use std::time::Duration;

use synod_base::Revision;
use synod_byzantine::{CallResult, PbftCall};
use synod_store::{Error, Event, Watch, WatchBatch, WatchRequest};
use synod_task::TaskKind;
use tokio::sync::mpsc;

use crate::client::PbftClient;
use crate::session::unexpected_response;

/// The delay after a read without events. Writes to unwatched keys also advance the revision, and
/// without a delay each would trigger a read through consensus.
const IDLE_DELAY: Duration = Duration::from_millis(10);

/// The delay after a failed read.
const RETRY_DELAY: Duration = Duration::from_millis(250);

const WATCH: TaskKind = TaskKind::transient("quorum-watch");

type WatchBatchSender = mpsc::Sender<Result<WatchBatch, Error>>;

struct WatchPage {
    batch: WatchBatch,
    is_caught_up: bool,
}

pub(crate) async fn start(client: &PbftClient, request: WatchRequest) -> Result<Watch, Error> {
    let page = read_page(client, &request).await?;
    let start = request.from.unwrap_or(page.batch.revision.next());
    let (sender, batches) = mpsc::channel(1);
    let task_client = client.clone();
    client.tasks().spawn(WATCH, async move {
        let error = tokio::select! {
            // Check for a dropped receiver first, to avoid needless reads.
            biased;
            () = sender.closed() => return,
            error = deliver_pages(&task_client, request, page, &sender) => error,
        };
        drop(sender.send(Err(error)).await);
    });
    Ok(Watch::new(batches, start))
}

/// Delivers `page` and all that follows it, until an error ends the watch.
async fn deliver_pages(
    client: &PbftClient,
    mut request: WatchRequest,
    mut page: WatchPage,
    sender: &WatchBatchSender,
) -> Error {
    let mut revisions = client.notifier().subscribe(request.keyspace);
    loop {
        let from: Revision = page.batch.revision.next().max(request.from.unwrap_or_default());
        request.from = Some(from);
        match page.batch.events.is_empty() {
            true => tokio::time::sleep(IDLE_DELAY).await,
            false => drop(sender.send(Ok(page.batch)).await),
        }
        if page.is_caught_up {
            // Cannot fail: the notifier keeps the sender while a subscriber exists.
            let _ = revisions.wait_for(|revision| *revision >= from).await;
        }
        page = loop {
            match read_page(client, &request).await {
                Ok(page) => break page,
                Err(Error::Busy | Error::Unknown { .. }) => tokio::time::sleep(RETRY_DELAY).await,
                Err(error) => return error,
            }
        };
    }
}

/// Reads complete revisions, using several calls if one revision exceeds a page.
async fn read_page(client: &PbftClient, request: &WatchRequest) -> Result<WatchPage, Error> {
    let mut events: Vec<Arc<Event>> = Vec::new();
    loop {
        let WatchRequest { keyspace, range, from } = request.clone();
        let skip = u32::try_from(events.len()).unwrap_or(u32::MAX);
        let call = PbftCall::Events { keyspace, range, from, skip };
        let CallResult::Events { events: new_events, revision, is_caught_up } =
            client.execute(call).await?
        else {
            return Err(unexpected_response());
        };
        events.extend(new_events.into_iter().map(Arc::new));
        let complete_count = events.partition_point(|event| event.kv.mod_revision <= revision);
        if complete_count > 0 || events.is_empty() {
            events.truncate(complete_count);
            return Ok(WatchPage { batch: WatchBatch { events, revision }, is_caught_up });
        }
    }
}
