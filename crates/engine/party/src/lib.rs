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
    /// Has a request ordered, and answers with this member's signed reply, also if the request was
    /// executed a short while ago. A refusal is this member's word alone, and others may take the
    /// request. It waits as long as the request could still be executed.
    fn order(
        &self,
        request: SignedRequest,
    ) -> BoxFuture<'_, Result<Result<SignedReply, PbftRequestError>, Error>>;

    /// How this member stands, and the rosters that it knows. Answered without asking others.
    fn overview(&self) -> BoxFuture<'_, Result<(PbftOverview, EpochChain), Error>>;
}
