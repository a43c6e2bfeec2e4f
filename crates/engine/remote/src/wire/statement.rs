//! A Raft member's signed statement of a key's value. A client combines a majority's signatures
//! into a proof of the value (a receipt).

use synod_base::{Bytes, ClusterId, KeyspaceId, Revision, fields};
use synod_pbft::{Hash, PublicKey, Signature, SignatureClaim, Signer};

/// A key's value at one revision. All members of a cluster make the same statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyStatement {
    pub cluster: ClusterId,
    pub keyspace: KeyspaceId,
    pub key: Bytes,
    pub revision: Revision,
    /// The value, and the revision that wrote it; `None` if the key was absent.
    pub found: Option<(Bytes, Revision)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedStatement {
    pub statement: KeyStatement,
    pub signature: Signature,
}

impl KeyStatement {
    #[must_use]
    pub fn sign(self, signer: &dyn Signer) -> SignedStatement {
        SignedStatement { signature: signer.sign(&self.hash()), statement: self }
    }

    /// Returns the claim to verify in order to prove that the owner of `key` signed this statement.
    #[must_use]
    pub fn claim(&self, key: PublicKey, signature: Signature) -> SignatureClaim {
        SignatureClaim { key, hash: self.hash(), signature }
    }

    fn hash(&self) -> Hash {
        Hash::of("statement under raft", self)
    }
}

fields!(KeyStatement { cluster, keyspace, key, revision, found });
fields!(SignedStatement { statement, signature });
