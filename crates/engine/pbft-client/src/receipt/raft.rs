//! The proof in a Raft store's receipt: a statement of a key's value, signed by a majority of the
//! members.
//!
//! Raft's members trust each other, so the proof only shows which members signed. A faulty member
//! could have misled them.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use synod_base::{Bytes, KeyspaceId, Revision};
use synod_crypto::Ed25519;
use synod_pbft::{RosterMember, Signature, Verifier};
use synod_remote::RemoteSecurity;
use synod_remote::wire::{KeyStatement, NativeCall, NativeReply, SignedStatement};
use synod_store::Error;

use super::{ReceiptConsensus, ReceiptError, VerifiedReceipt, unproven};
use crate::RosterFile;
use crate::link::call_once;
use crate::text::Base64Encoded;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RaftProof {
    statement: Base64Encoded<KeyStatement>,
    /// Keyed by member name.
    signatures: BTreeMap<String, Base64Encoded<Signature>>,
}

pub(super) struct AttestRequest<'a> {
    pub(super) roster: &'a RosterFile,
    pub(super) security: &'a RemoteSecurity,
    pub(super) keyspace: KeyspaceId,
    pub(super) key: Bytes,
    pub(super) timeout: Duration,
}

impl AttestRequest<'_> {
    /// Collects a majority's signatures at the revision chosen by the first member to respond.
    pub(super) async fn collect_proof(&self) -> Result<(RaftProof, VerifiedReceipt), Error> {
        let first = self.collect_signatures(None, 1).await?;
        let proof = self
            .collect_signatures(Some(first.statement.0.revision), majority(self.roster))
            .await?;
        let verified = proof.verify(self.roster);
        Ok((proof, verified.map_err(|error| Error::Unreachable { reason: error.to_string() })?))
    }

    /// Queries all members until `needed` have signed the same statement.
    async fn collect_signatures(
        &self,
        revision: Option<Revision>,
        signatures_needed: usize,
    ) -> Result<RaftProof, Error> {
        let request = async |member| (member, self.request_statement(member, revision).await);
        let mut requests: FuturesUnordered<_> = self.roster.members().iter().map(request).collect();
        let (mut signed, mut details) = (Vec::new(), Vec::new());
        while let Some((RosterMember { name, .. }, result)) = requests.next().await {
            details.push(format!("{name}: {}", result.as_ref().err().map_or("signed", |it| it)));
            let Ok(SignedStatement { statement, signature }) = result else { continue };
            signed.push((name, statement.clone(), signature));
            let matching = signed.iter().filter(|(_, other, _)| *other == statement);
            let signatures: BTreeMap<_, _> = matching
                .map(|(name, _, signature)| ((*name).clone(), Base64Encoded(*signature)))
                .collect();
            if signatures.len() >= signatures_needed {
                return Ok(RaftProof { statement: Base64Encoded(statement), signatures });
            }
        }
        details.sort_unstable();
        let (signatures_needed, details) = (majority(self.roster), details.join("; "));
        let reason = format!(
            "fewer than {signatures_needed} members have signed the same statement \
                 ({details})"
        );
        Err(Error::Unreachable { reason })
    }

    async fn request_statement(
        &self,
        member: &RosterMember,
        revision: Option<Revision>,
    ) -> Result<SignedStatement, String> {
        let call = NativeCall::Attest { keyspace: self.keyspace, key: self.key.clone(), revision };
        match call_once(&member.client_address, self.security, call, self.timeout).await? {
            NativeReply::Attested(signed) if self.matches_request(&signed.statement, revision) => {
                match Ed25519.verify(&signed.statement.claim(member.key, signed.signature)) {
                    true => Ok(signed),
                    false => Err("its signing key does not match the roster".into()),
                }
            }
            _ => Err("unexpected response".into()),
        }
    }

    fn matches_request(&self, statement: &KeyStatement, revision: Option<Revision>) -> bool {
        (statement.keyspace, &statement.key) == (self.keyspace, &self.key)
            && revision.is_none_or(|revision| revision == statement.revision)
    }
}

impl RaftProof {
    pub(super) fn verify(&self, roster: &RosterFile) -> Result<VerifiedReceipt, ReceiptError> {
        if roster.has_handovers() {
            return Err(unproven(
                "it comes from a Raft store, but the roster belongs to a PBFT store",
            ));
        }
        let statement = &self.statement.0;
        for (name, Base64Encoded(signature)) in &self.signatures {
            let member = roster.members().iter().find(|member| member.name == *name);
            if !member.is_some_and(|it| Ed25519.verify(&statement.claim(it.key, *signature))) {
                return Err(unproven(&format!(
                    "the signature of {name:?} does not match a member's key"
                )));
            }
        }
        let (count, needed) = (self.signatures.len(), majority(roster));
        if count < needed {
            return Err(unproven(&format!("the receipt needs {needed} signers and has {count}")));
        }
        let (value, modified) = statement.found.clone().unzip();
        Ok(VerifiedReceipt {
            consensus: ReceiptConsensus::Raft,
            cluster: statement.cluster.to_string(),
            keyspace: statement.keyspace,
            key: statement.key.clone(),
            value,
            modified,
            revision: statement.revision,
            position: statement.revision.get(),
            epoch: None,
            signers: self.signatures.keys().cloned().collect(),
        })
    }
}

fn majority(roster: &RosterFile) -> usize {
    roster.members().len() / 2 + 1
}
