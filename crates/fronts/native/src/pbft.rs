//! The calls that a PBFT member serves: signed requests and public information.

use synod_party::PbftService;
use synod_remote::wire::{NativeCall, NativeReply, PbftMemberReport};
use synod_store::{
    Consistency, Error, KeyRange, KeyspaceId, RangeRequest, Revision, Store, WatchRequest,
};

/// Returns the largest frame that a PBFT member accepts: a request that fills a batch, plus the
/// call header.
pub(crate) fn frame_bytes_max() -> usize {
    synod_pbft::PbftOptions::default().batch_bytes_max + 64
}

pub(crate) async fn dispatch(
    pbft: &dyn PbftService,
    store: &dyn Store,
    call: NativeCall,
) -> Result<NativeReply, Error> {
    match call {
        NativeCall::WaitForRevision(keyspace, known) => {
            wait_for_revision(store, keyspace, known).await.map(NativeReply::RevisionReached)
        }
        NativeCall::Order(request) => Ok(match pbft.order(request).await? {
            Ok(reply) => NativeReply::Ordered(Box::new(reply)),
            Err(reason) => NativeReply::Rejected(reason),
        }),
        NativeCall::Overview(known) => {
            let (overview, epochs) = pbft.overview().await?;
            Ok(NativeReply::Report(Box::new(PbftMemberReport::new(overview, &epochs, known))))
        }
        _ => {
            let feature = "unsigned calls: it runs PBFT and accepts only signed requests";
            Err(Error::Unsupported { feature: feature.into() })
        }
    }
}

/// Waits until the keyspace's local revision exceeds `known_revision`. The caller is
/// unauthenticated, so this must not go through consensus.
async fn wait_for_revision(
    store: &dyn Store,
    keyspace: KeyspaceId,
    known_revision: Revision,
) -> Result<Revision, Error> {
    // Any key will do: the response has the keyspace's revision.
    let probe =
        RangeRequest { count_only: true, ..RangeRequest::new(keyspace, KeyRange::key("?")) };
    let mut newest = store.range(probe, Consistency::Serializable).await?.revision;
    if newest <= known_revision {
        let from = Some(newest.next());
        let mut watch =
            store.watch(WatchRequest { keyspace, range: KeyRange::all(), from }).await?;
        while newest <= known_revision {
            newest = watch.next().await?.revision;
        }
    }
    Ok(newest)
}
