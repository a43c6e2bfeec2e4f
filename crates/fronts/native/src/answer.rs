//! Which call of the ports answers what.

use synod_keyspace::Command;
use synod_remote::wire::{Call, Reply};
use synod_store::{ChangeError, Error};

use crate::attest::attest;
use crate::flow::Flow;
use crate::party;
use crate::shared::Shared;

/// What comes of a call.
pub(crate) struct Answer {
    pub(crate) reply: Result<Reply, ChangeError>,
    /// What follows the reply, part by part.
    pub(crate) flow: Option<Flow>,
}

/// Has the store or the cluster answer.
pub(crate) async fn answer(shared: &Shared, call: Call) -> Answer {
    if let Some(party) = shared.party.as_deref() {
        let reply = party::reply(party, &*shared.store, call).await;
        return Answer { reply: reply.map_err(ChangeError::Store), flow: None };
    }
    let flow = match call {
        Call::Watch(request) => {
            let started = shared.store.watch(request).await;
            started.map(|watch| (Reply::Watching(watch.start()), Flow::Watch(watch)))
        }
        Call::Snapshot => {
            let started = shared.cluster.snapshot().await;
            started.map(|snapshot| (Reply::Snapshot(snapshot.len), Flow::Snapshot(snapshot.parts)))
        }
        call => return Answer { reply: reply(shared, call).await, flow: None },
    };
    match flow {
        Ok((reply, flow)) => Answer { reply: Ok(reply), flow: Some(flow) },
        Err(error) => Answer { reply: Err(error.into()), flow: None },
    }
}

async fn reply(shared: &Shared, call: Call) -> Result<Reply, ChangeError> {
    let (store, cluster) = (&shared.store, &shared.cluster);
    Ok(match call {
        Call::Apply(origin, command) => {
            check_command(&command)?;
            Reply::Applied(store.apply_once(origin, command).await?)
        }
        Call::Range(request, consistency) => Reply::Range(store.range(request, consistency).await?),
        Call::Records(request, consistency) => {
            Reply::Records(store.records(request, consistency).await?)
        }
        Call::Stats(keyspace) => Reply::Stats(store.stats(keyspace).await?),
        Call::LeaseKeepAlive(lease) => Reply::Lease(store.lease_keep_alive(lease).await?),
        Call::LeaseKeys(lease) => Reply::LeaseKeys(store.lease_keys(lease).await?),
        Call::LeaseStatus(lease) => Reply::Lease(store.lease_status(lease).await?),
        Call::Leases => Reply::Leases(store.leases().await?),
        Call::Status => Reply::Status(cluster.status().await?),
        Call::Members(consistency) => Reply::Members(cluster.members(consistency).await?),
        Call::AddMember(member) => Reply::Member(cluster.add_member(member).await?),
        Call::RemoveMember(id) => cluster.remove_member(id).await.map(|()| Reply::Done)?,
        Call::PromoteMember(id) => cluster.promote_member(id).await.map(|()| Reply::Done)?,
        Call::UpdateMember(id, peer_urls) => {
            cluster.update_member(id, peer_urls).await.map(|()| Reply::Done)?
        }
        Call::Invite(valid_for) => Reply::Token(cluster.invite(valid_for).await?),
        Call::TransferLeadership(to) => Reply::Transferred(cluster.transfer_leadership(to).await?),
        Call::Attest { keyspace, key, revision } => {
            Reply::Attested(attest(shared, keyspace, key, revision).await?)
        }
        Call::Beyond(..) | Call::Order(_) | Call::Overview(_) => {
            let what = "the calls of PBFT: it runs Raft, so connect without a roster";
            return Err(Error::Unsupported { what: what.into() }.into());
        }
        Call::Snapshot | Call::Watch(_) => unreachable!("they are answered with a flow"),
    })
}

/// Some commands are a matter between members.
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
        | Command::Txn(_) => Ok(()),
        Command::DropRecords { .. }
        | Command::LeaseExpire { .. }
        | Command::Noop
        | Command::RaiseFeatures { .. } => {
            Err(Error::Unsupported { what: "commands that only members give".into() })
        }
    }
}
