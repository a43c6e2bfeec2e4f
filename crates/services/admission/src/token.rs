//! The one-use token of `synod join`.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use synod_controller::{ControlKeyspace, VersionedRecord, list};
use synod_crypto::{Sha256Digest, random, sha256};
use synod_nodes::NodeRole;
use synod_secrets::SecretStore;
use synod_store::{DeleteRange, KeyRange, Op, Put, Txn};
use synod_sys::clock::now_ms;

use crate::{AdmissionError, list_nodes, load_ca, server_addresses};

const KEY_PREFIX: &str = "node-tokens/";
/// The most expired tokens that one transaction deletes.
const PRUNED_MAX: usize = 64;

#[derive(Clone, PartialEq, Eq)]
pub struct NodeToken {
    pub role: NodeRole,
    /// The digest of the nodes' CA, by which the joining machine authenticates a server.
    pub ca_digest: Sha256Digest,
    /// The API addresses of the servers.
    pub servers: Vec<String>,
    secret: [u8; 32],
}

/// An unused token, stored under its hash.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TokenRecord {
    pub(crate) expires_ms: u64,
}

impl VersionedRecord for TokenRecord {
    type Key = String;

    fn parse_key(key: &str) -> Option<String> {
        key.strip_prefix(KEY_PREFIX).map(str::to_owned)
    }
}

impl NodeToken {
    /// Creates a token that the servers do not know yet.
    pub fn new(
        role: NodeRole,
        ca_digest: Sha256Digest,
        servers: Vec<String>,
    ) -> Result<Self, AdmissionError> {
        Ok(Self { role, ca_digest, servers, secret: random()? })
    }

    /// Creates and stores a token, and deletes expired ones.
    pub async fn create(
        control: &ControlKeyspace,
        secrets: &SecretStore,
        role: NodeRole,
        expires_ms: u64,
    ) -> Result<Self, AdmissionError> {
        let store = &**control.store();
        let servers = server_addresses(&list_nodes(store).await?);
        if servers.is_empty() {
            return Err(AdmissionError::NoCluster);
        }
        let ca_digest = load_ca(secrets).await?.digest();
        let token = Self::new(role, ca_digest, servers)?;
        let keyspace = control.id().await?;
        let stored = list(store, keyspace, &[KeyRange::prefix(KEY_PREFIX)]).await?;
        let expired = stored.kvs.iter().filter(|kv| {
            TokenRecord::from_key_value(kv).is_ok_and(|(_, record)| record.expires_ms <= now_ms())
        });
        let mut ops: Vec<Op> = expired
            .take(PRUNED_MAX)
            .map(|kv| Op::Delete(DeleteRange::new(keyspace, KeyRange::key(kv.key.clone()))))
            .collect();
        ops.push(Op::Put(Put::new(keyspace, token.key(), TokenRecord { expires_ms }.encode())));
        store.txn(Txn::new(ops)).await?;
        Ok(token)
    }

    /// Returns the key in the keyspace `control`. The hash covers the role, so that editing a
    /// worker's token does not yield a server's.
    pub(crate) fn key(&self) -> String {
        format!("{KEY_PREFIX}{}", self.digest())
    }

    pub(crate) fn digest(&self) -> String {
        synod_base::hex(&sha256(self.to_string().as_bytes()))
    }

    fn parse(text: &str) -> Option<Self> {
        let (role, encoded) = text.trim().strip_prefix("synod-")?.split_once('-')?;
        let mut roles = [NodeRole::Server, NodeRole::Worker].into_iter();
        let role = roles.find(|known| known.as_str() == role)?;
        let bytes = URL_SAFE_NO_PAD.decode(encoded).ok()?;
        let (ca_digest, rest) = bytes.split_first_chunk()?;
        let (secret, servers) = rest.split_first_chunk()?;
        // The terminator reveals a token that was cut off.
        let servers = std::str::from_utf8(servers).ok()?.strip_suffix(';')?;
        let servers = servers.split(',').map(str::to_owned).collect();
        Some(Self { role, ca_digest: *ca_digest, servers, secret: *secret })
    }
}

impl fmt::Display for NodeToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let servers = self.servers.join(",");
        let bytes = [&self.ca_digest[..], &self.secret, servers.as_bytes(), b";"].concat();
        write!(f, "synod-{}-{}", self.role.as_str(), URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl fmt::Debug for NodeToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeToken(***)")
    }
}

impl FromStr for NodeToken {
    type Err = AdmissionError;

    fn from_str(text: &str) -> Result<Self, AdmissionError> {
        let message = "the token is malformed; copy the whole output of `synod cluster token`";
        Self::parse(text).ok_or_else(|| AdmissionError::Invalid(message.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_whole_token() {
        let servers = vec!["10.0.0.1:7979".into(), "[fd00::1]:7979".into()];
        let token =
            NodeToken { role: NodeRole::Worker, ca_digest: [1; 32], servers, secret: [2; 32] };
        let text = token.to_string();
        assert_eq!(NodeToken::parse(&format!("{text}\n")), Some(token));
        for len in 0..text.len() {
            assert_eq!(NodeToken::parse(&text[..len]), None, "{len}");
        }
    }
}
