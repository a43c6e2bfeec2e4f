//! What every oracle is: something that sees a run and objects.

use synod_base::{MemberId, Time};
use synod_record::{ClientId, EndState, NodeId, Observation, Script};

use crate::calls::CallHistory;
use crate::cluster::{ClusterTracker, MemberView};
use crate::records::{RecordFrameWrite, RecordHistory};
use crate::truth::{GroundTruth, RevisionChange};

/// One concern. Everything has a body that does nothing, so that each oracle says only what it
/// looks at.
pub(crate) trait Oracle {
    /// Its fixed name.
    const NAME: &'static str;

    /// Something happened. A call is in [`CallHistory`] when its `Invoked` comes, and its end only after
    /// its `Returned`.
    fn observe(&mut self, _: &OracleContext<'_>, _: &Observation<'_>) -> Result<(), OracleError> {
        Ok(())
    }

    /// A member started, or moved in a step.
    fn check_member(
        &mut self,
        _: &OracleContext<'_>,
        _: &MemberView<'_>,
    ) -> Result<(), OracleError> {
        Ok(())
    }

    /// The store reached a new revision somewhere for the first time.
    fn check_revision(
        &mut self,
        _: &OracleContext<'_>,
        _: &RevisionChange,
    ) -> Result<(), OracleError> {
        Ok(())
    }

    /// A member writes a record of a stream: its own, or one that another member sent. One that nobody had is
    /// not in [`OracleContext::records`] yet.
    fn check_record(
        &mut self,
        _: &OracleContext<'_>,
        _: &RecordFrameWrite<'_>,
    ) -> Result<(), OracleError> {
        Ok(())
    }

    /// The run is over.
    fn finish(&mut self, _: &OracleContext<'_>, _: &EndState) -> Result<(), OracleError> {
        Ok(())
    }
}

/// What oracles share.
pub(crate) struct OracleContext<'a> {
    /// Now, in true time.
    pub(crate) now: Time,
    pub(crate) script: &'a Script,
    /// All calls so far.
    pub(crate) calls: &'a CallHistory,
    /// What happened to the store's keys.
    pub(crate) truth: &'a GroundTruth,
    /// What stands in its streams.
    pub(crate) records: &'a RecordHistory,
    /// The members, as they were before what is being looked at.
    pub(crate) cluster: &'a ClusterTracker,
}

/// Why an oracle is not content.
#[derive(Debug)]
pub(crate) struct OracleError {
    /// One line for people.
    pub(crate) message: String,
    /// Whom it concerns.
    pub(crate) nodes: Vec<NodeId>,
}

impl OracleError {
    /// An objection that concerns a member.
    pub(crate) fn member(member: MemberId, message: String) -> Self {
        Self { message, nodes: vec![member_node(member)] }
    }

    /// An objection that concerns two members.
    pub(crate) fn members(one: MemberId, other: MemberId, message: String) -> Self {
        Self { message, nodes: vec![member_node(one), member_node(other)] }
    }

    /// An objection that concerns a client.
    pub(crate) fn client(client: ClientId, message: String) -> Self {
        Self { message, nodes: vec![client_node(client)] }
    }

    /// An objection that concerns the whole.
    pub(crate) fn global(message: String) -> Self {
        Self { message, nodes: Vec::new() }
    }
}

/// A member as people read it: `n1`.
pub(crate) fn member_name(member: MemberId) -> String {
    format!("n{}", member.get())
}

/// A member's column.
pub(crate) fn member_node(member: MemberId) -> NodeId {
    NodeId::try_from(member.get()).unwrap_or(NodeId::MAX)
}

/// A client's column.
pub(crate) fn client_node(client: ClientId) -> NodeId {
    1000 + client
}
