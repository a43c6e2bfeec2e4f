//! Dispatches calls to the `Store` and `Cluster` traits.

use synod_keyspace::Command;
use synod_remote::wire::{NativeCall, NativeReply};
use synod_store::{ClusterChangeError, Error};

use crate::attest::attest;
use crate::pbft;
use crate::state::NativeFrontState;
use crate::stream::OutgoingStream;

pub(crate) struct NativeResponse {
    pub(crate) reply: Result<NativeReply, ClusterChangeError>,
    /// The watch or snapshot stream that follows the reply.
    pub(crate) stream: Option<OutgoingStream>,
}

pub(crate) async fn dispatch(state: &NativeFrontState, call: NativeCall) -> NativeResponse {
    if let Some(pbft) = state.pbft.as_deref() {
        let reply = pbft::dispatch(pbft, &*state.store, call).await;
        return NativeResponse { reply: reply.map_err(ClusterChangeError::Store), stream: None };
    }
    let stream = match call {
        NativeCall::Watch(request) => {
            let started = state.store.watch(request).await;
            started
                .map(|watch| (NativeReply::Watching(watch.start()), OutgoingStream::Watch(watch)))
        }
        NativeCall::Snapshot => {
            let started = state.cluster.snapshot().await;
            started.map(|snapshot| {
                (NativeReply::Snapshot(snapshot.len), OutgoingStream::Snapshot(snapshot.parts))
            })
        }
        call => return NativeResponse { reply: dispatch_unary(state, call).await, stream: None },
    };
    match stream {
        Ok((reply, stream)) => NativeResponse { reply: Ok(reply), stream: Some(stream) },
        Err(error) => NativeResponse { reply: Err(error.into()), stream: None },
    }
}

async fn dispatch_unary(
    state: &NativeFrontState,
    call: NativeCall,
) -> Result<NativeReply, ClusterChangeError> {
    let (store, cluster) = (&state.store, &state.cluster);
    Ok(match call {
        NativeCall::Apply(origin, command) => {
            check_command(&command)?;
            NativeReply::Applied(store.apply_once(origin, command).await?)
        }
        NativeCall::Range(request, consistency) => {
            NativeReply::Range(store.range(request, consistency).await?)
        }
        NativeCall::Records(request, consistency) => {
            NativeReply::Records(store.records(request, consistency).await?)
        }
        NativeCall::Stats(keyspace) => NativeReply::Stats(store.stats(keyspace).await?),
        NativeCall::LeaseKeepAlive(lease) => {
            NativeReply::Lease(store.lease_keep_alive(lease).await?)
        }
        NativeCall::LeaseKeys(lease) => NativeReply::LeaseKeys(store.lease_keys(lease).await?),
        NativeCall::LeaseStatus(lease) => NativeReply::Lease(store.lease_status(lease).await?),
        NativeCall::Leases => NativeReply::Leases(store.leases().await?),
        NativeCall::Status => NativeReply::Status(cluster.status().await?),
        NativeCall::Members(consistency) => {
            NativeReply::Members(cluster.members(consistency).await?)
        }
        NativeCall::AddMember(member) => NativeReply::Member(cluster.add_member(member).await?),
        NativeCall::RemoveMember(id) => {
            cluster.remove_member(id).await.map(|()| NativeReply::Done)?
        }
        NativeCall::PromoteMember(id) => {
            cluster.promote_member(id).await.map(|()| NativeReply::Done)?
        }
        NativeCall::UpdateMember(id, peer_urls) => {
            cluster.update_member(id, peer_urls).await.map(|()| NativeReply::Done)?
        }
        NativeCall::Invite(valid_for) => NativeReply::Token(cluster.invite(valid_for).await?),
        NativeCall::TransferLeadership(to) => {
            NativeReply::Transferred(cluster.transfer_leadership(to).await?)
        }
        NativeCall::Attest { keyspace, key, revision } => {
            NativeReply::Attested(attest(state, keyspace, key, revision).await?)
        }
        NativeCall::WaitForRevision(..) | NativeCall::Order(_) | NativeCall::Overview(_) => {
            let feature = "PBFT calls: it runs Raft, so connect without a roster";
            return Err(Error::Unsupported { feature: feature.into() }.into());
        }
        NativeCall::Snapshot | NativeCall::Watch(_) => {
            unreachable!("`dispatch` handles streaming calls")
        }
    })
}

/// Rejects internal commands, which only members may issue.
fn check_command(command: &Command) -> Result<(), Error> {
    match command {
        Command::Compact { .. }
        | Command::CreateKeyspace { .. }
        | Command::LeaseGrant { .. }
        | Command::LeaseRevoke { .. }
        | Command::LeaseRevokeIf { .. }
        | Command::SessionClose { .. }
        | Command::SessionOpen
        | Command::SetBudgets { .. }
        | Command::SetRetention { .. }
        | Command::SkipRevisions { .. }
        | Command::Tree { .. }
        | Command::Txn(_) => Ok(()),
        Command::DropRecords { .. }
        | Command::LeaseExpire { .. }
        | Command::Noop
        | Command::RaiseFeatures { .. } => {
            Err(Error::Unsupported { feature: "internal commands from clients".into() })
        }
    }
}
