//! Outputs of a PBFT replica.

use synod_machine::RequestToken;
use synod_pbft::{PbftEvent, PbftMessage, PbftRequestError, SignedReply};

#[derive(Clone, Debug, PartialEq)]
pub enum PbftReplicaOutput {
    /// Report an event to the operator. After [`EpochStarted`](PbftEvent::EpochStarted) the
    /// transport needs the new roster.
    Event(PbftEvent),
    /// Disk jobs, messages, and responses to this member's own fronts.
    Machine(synod_machine::MachineOutput<PbftMessage>),
    /// Completes an [`Order`](crate::PbftReplicaInput::Order). `result` is `None` if this member
    /// has halted, or has dropped the request as expired or superseded.
    Signed { token: RequestToken, result: Option<Result<SignedReply, PbftRequestError>> },
}
