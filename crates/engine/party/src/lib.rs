//! The interface between a PBFT member and the native front.
//!
//! Clients trust no single member: they send a signed request to all members and compare the signed
//! replies. The trait has its own crate so that users of `synod-store` do not depend on PBFT.

use synod_pbft::{EpochChain, PbftOverview, PbftRequestError, SignedReply, SignedRequest};
use synod_store::{BoxFuture, Cluster, Error};

/// A member of a PBFT store. Its [`Cluster::runs_pbft`] must return `true`.
///
/// Cancel safety: a request whose future is dropped may still be executed.
pub trait PbftService: Cluster {
    /// Submits a request for ordering and returns this member's signed reply, even if the request
    /// was already executed recently. Waits as long as the request could still be executed. A
    /// rejection is not final, since other members may accept the request.
    fn order(
        &self,
        request: SignedRequest,
    ) -> BoxFuture<'_, Result<Result<SignedReply, PbftRequestError>, Error>>;

    /// Returns this member's status and known rosters, without contacting other members.
    fn overview(&self) -> BoxFuture<'_, Result<(PbftOverview, EpochChain), Error>>;
}
