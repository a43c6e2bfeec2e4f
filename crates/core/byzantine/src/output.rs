//! What a replica wants done.

use synod_machine::RequestToken;
use synod_pbft::{PbftEvent, PbftMessage, PbftRequestError, SignedReply};

#[derive(Clone, Debug, PartialEq)]
pub enum PbftReplicaOutput {
    /// Tell the operator. After [`EpochBegan`](PbftEvent::EpochStarted) the transport needs the new roster.
    Event(PbftEvent),
    /// Disk jobs, messages, and answers to this member's own fronts.
    Machine(synod_machine::MachineOutput<PbftMessage>),
    /// Answers an [`Order`](crate::PbftReplicaInput::Order). Without a result, this member has none to give: it
    /// has stopped, or has dropped the request as too old or for a later one of its session.
    Signed { token: RequestToken, result: Option<Result<SignedReply, PbftRequestError>> },
}
