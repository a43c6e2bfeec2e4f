//! Counts the events that have yet to start their sagas.

use std::sync::Arc;
use std::time::Duration;

use synod_events::last_position;
use synod_keyspace::Error as KeyspaceError;
use synod_store::{
    Consistency, Error, KeyspaceId, Position, RecordSelector, RecordsRequest, Store,
};

use super::{PAGE_BYTES, checkpoint};
use crate::definition::SagaDefinition;
use crate::error::SagaError;

const PAGES_MAX: usize = 64;

/// Returns the triggers that have a backlog with its length, and whether counting stopped before the last event.
pub(crate) async fn count(
    store: &dyn Store,
    keyspace: KeyspaceId,
) -> Result<(Vec<(Arc<SagaDefinition>, u64)>, bool), SagaError> {
    let checkpoint = checkpoint::load(store, keyspace).await?;
    let mut counts: Vec<_> = checkpoint.parse()?.into_iter().map(|trigger| (trigger, 0)).collect();
    if counts.is_empty() {
        return Ok((Vec::new(), false));
    }
    let mut after = Position::new(checkpoint.triggers.processed_through);
    let last = last_position(store, keyspace).await?;
    for _ in 0..PAGES_MAX {
        if after >= last {
            break;
        }
        let (selector, wait) = (RecordSelector::After(after), Duration::ZERO);
        let request = RecordsRequest { keyspace, selector, bytes_max: PAGE_BYTES, wait };
        let page = match store.records(request, Consistency::Linearizable).await {
            Err(Error::Rejected(KeyspaceError::RecordsDropped { oldest })) => {
                after = Position::new(oldest.get() - 1);
                continue;
            }
            page => page?,
        };
        for (trigger, count) in &mut counts {
            *count +=
                page.records.iter().filter_map(|record| trigger.matches(record)).count() as u64;
        }
        after = page.next;
    }
    let waiting = counts.into_iter().filter(|(_, count)| *count > 0);
    Ok((waiting.map(|(trigger, count)| (trigger.definition, count)).collect(), after < last))
}
