//! Reads several ranges of keys at one revision.

use std::sync::Arc;

use synod_store::{
    BoxFuture, Consistency, Error, KeyRange, KeyValue, KeyspaceId, RangeRequest, Revision, Store,
};

/// The contents of some key ranges.
#[derive(Clone, Debug, Default)]
pub struct RangeListing {
    /// The entries, ordered by range and then by key.
    pub kvs: Vec<Arc<KeyValue>>,
    /// The revision at which all ranges were read.
    pub revision: Revision,
}

/// Reads `ranges` at one revision that is not older than any acknowledged write.
///
/// # Errors
/// Fails if the store fails.
pub fn list<'a>(
    store: &'a dyn Store,
    keyspace: KeyspaceId,
    ranges: &'a [KeyRange],
) -> BoxFuture<'a, Result<RangeListing, Error>> {
    Box::pin(async move {
        loop {
            match list_once(store, keyspace, ranges).await {
                Err(error) if is_compacted(&error) => {}
                listing => return listing,
            }
        }
    })
}

async fn list_once(
    store: &dyn Store,
    keyspace: KeyspaceId,
    ranges: &[KeyRange],
) -> Result<RangeListing, Error> {
    let mut listing = RangeListing::default();
    for range in ranges {
        let mut request = RangeRequest::new(keyspace, range.clone());
        // The first read sets the revision.
        request.revision = (listing.revision > Revision::ZERO).then_some(listing.revision);
        let response = store.range(request, Consistency::Linearizable).await?;
        if listing.revision == Revision::ZERO {
            listing.revision = response.revision;
        }
        listing.kvs.extend(response.kvs);
    }
    Ok(listing)
}

pub(crate) fn is_compacted(error: &Error) -> bool {
    matches!(error, Error::Rejected(synod_keyspace::Error::Compacted { .. }))
}
