//! The proof under PBFT: a signed read of one key, and the replies of f + 1 members to it.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_base::{Bytes, KeyspaceId, decode_all};
use synod_byzantine::{CallResult, PbftCall, PbftResponse};
use synod_crypto::Ed25519;
use synod_pbft::{
    Committee, Epoch, EpochChain, Handover, PbftOperation, SignedReply, SignedRequest, Verifier,
};
use synod_store::{Error, KeyRange, RangeRequest, RangeResponse};
use tokio::time::Instant;

use super::{ReceiptConsensus, ReceiptError, VerifiedReceipt, unproven};
use crate::round::{DecidedRequest, LateReplyCheck};
use crate::session::decode_results;
use crate::text::Base64Encoded;
use crate::{PbftClient, to_store_error};

/// The time to wait for signatures beyond the first f + 1.
const LINGER: Duration = Duration::from_millis(250);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PbftProof {
    request: Base64Encoded<SignedRequest>,
    replies: Vec<Base64Encoded<SignedReply>>,
    /// The roster changes from the founding roster to that of the signers.
    handovers: Vec<Base64Encoded<Handover>>,
}

pub(super) async fn get(
    client: &PbftClient,
    keyspace: KeyspaceId,
    key: Bytes,
) -> Result<(PbftProof, VerifiedReceipt), Error> {
    let call = PbftCall::Range(RangeRequest::new(keyspace, KeyRange::Key(key)));
    let deadline = Instant::now() + client.timeout();
    loop {
        let mut decided = client.call_unbatched(&call).await?;
        if let CallResult::Failed(failure) = decode_results(&decided, 1)?.remove(0) {
            return Err(to_store_error(failure));
        }
        decided.collect_late_replies(LINGER, LateReplyCheck::All).await;
        let proof = PbftProof::new(&decided);
        match proof.verify(&decided.roster().epochs) {
            Ok(verified) => return Ok((proof, verified)),
            // The members may have signed in an epoch that the client does not know yet. Retry
            // after it has had time to fetch the handover.
            Err(_) if Instant::now() < deadline => tokio::time::sleep(LINGER).await,
            Err(error) => return Err(Error::Unknown { reason: error.to_string() }),
        }
    }
}

impl PbftProof {
    fn new(decided: &DecidedRequest) -> Self {
        let handovers = decided.roster().epochs.handovers_from(Epoch::ZERO);
        Self {
            request: Base64Encoded(decided.request().clone()),
            replies: decided.proofs().into_iter().map(Base64Encoded).collect(),
            handovers: handovers.iter().cloned().map(Base64Encoded).collect(),
        }
    }

    pub(super) fn verify(&self, trusted: &EpochChain) -> Result<VerifiedReceipt, ReceiptError> {
        let committee = self.committee(trusted)?;
        let request = &self.request.0;
        if !Ed25519.verify(&request.claim(committee.cluster)) {
            return Err(unproven("its request is not signed for this cluster"));
        }
        let signers = self.signers(&committee)?;
        let SignedReply { result, root, .. } = &self.replies[0].0;
        // The keys of former members must not attest batches after their epoch.
        if trusted.committee_for(root.vote.sequence).epoch > committee.epoch {
            return Err(unproven("its signers' epoch ended before its position"));
        }
        let (keyspace, key) = read_key(request)
            .ok_or_else(|| unproven("its request is not a plain read of one key"))?;
        let read = decode_range_result(result)
            .ok_or_else(|| unproven("its result is not a read response"))?;
        let found = read.kvs.first();
        Ok(VerifiedReceipt {
            consensus: ReceiptConsensus::Pbft,
            cluster: committee.roster.cluster().to_owned(),
            keyspace,
            key,
            value: found.map(|kv| kv.value.clone()),
            modified: found.map(|kv| kv.mod_revision),
            revision: read.revision,
            position: root.vote.sequence.get(),
            epoch: Some(committee.epoch),
            signers,
        })
    }

    /// Verifies the handovers, starting from the trusted founders, and returns the last committee.
    fn committee(&self, trusted: &EpochChain) -> Result<Committee, ReceiptError> {
        let mut epochs = EpochChain::new(trusted.first().roster.clone());
        for Base64Encoded(handover) in &self.handovers {
            if !epochs.extend(&Ed25519, handover) {
                return Err(unproven("a handover is not signed by the roster before it"));
            }
            if trusted.get(epochs.current().epoch).is_some_and(|it| it != epochs.current()) {
                return Err(unproven("a handover conflicts with the roster file"));
            }
        }
        Ok(epochs.current().clone())
    }

    /// Checks that f + 1 members signed the same result, and returns the signers' names.
    fn signers(&self, committee: &Committee) -> Result<Vec<String>, ReceiptError> {
        let content =
            |reply: &SignedReply| (reply.request, reply.root.vote.sequence, reply.result.clone());
        for Base64Encoded(reply) in &self.replies {
            if reply.request != self.request.0.digest()
                || content(reply) != content(&self.replies[0].0)
            {
                return Err(unproven("its replies do not match its request or each other"));
            }
            if reply.root.vote.epoch > committee.epoch || !reply.is_signed(&Ed25519, committee) {
                return Err(unproven("a reply is not signed by a member"));
            }
        }
        let has_signed =
            |id| self.replies.iter().any(|Base64Encoded(reply)| reply.root.voter == id);
        let members = committee.roster.members().iter().filter(|member| has_signed(member.id));
        let signers: Vec<_> = members.map(|member| member.name.clone()).collect();
        let (count, needed) = (signers.len(), committee.roster.weak_quorum());
        match count >= needed {
            true => Ok(signers),
            false => Err(unproven(&format!("the receipt needs {needed} signers and has {count}"))),
        }
    }
}

/// Returns the key if the request is a plain read of one key. A filter, or a read without values,
/// would make a key look absent or empty.
fn read_key(request: &SignedRequest) -> Option<(KeyspaceId, Bytes)> {
    let PbftOperation::Commands(calls) = request.operation() else { return None };
    let [call] = &calls[..] else { return None };
    let PbftCall::Range(read) = decode_all(call).ok()? else { return None };
    let KeyRange::Key(key) = &read.range else { return None };
    let is_plain = read == RangeRequest::new(read.keyspace, read.range.clone());
    is_plain.then(|| (read.keyspace, key.clone()))
}

fn decode_range_result(result: &[u8]) -> Option<RangeResponse> {
    let PbftResponse::Results(results) = decode_all(result).ok()? else { return None };
    let Ok([CallResult::Range(read)]) = <[CallResult; 1]>::try_from(results) else { return None };
    Some(read)
}
