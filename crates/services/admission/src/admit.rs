//! Exchanges a token for a node's record and certificates.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use synod_controller::{ControlKeyspace, VersionedRecord, list};
use synod_crypto::{ClusterCa, NodePurpose, random};
use synod_nodes::{NodeRecord, NodeRole, Scheduling};
use synod_secrets::SecretStore;
use synod_store::{
    Cluster, Compare, CompareOp, Consistency, DeleteRange, KeyCheck, KeyRange, NewMember, Op, Put,
    SYNOD, Txn,
};
use synod_sys::clock::now_ms;

use crate::pods::remove_predecessors;
use crate::token::TokenRecord;
use crate::{
    AdmissionError, NodeJoinRequest, NodeJoinResponse, NodeToken, ServerGrant, check_no_data,
    check_node, list_nodes, load_ca, peer_url, server_addresses,
};

/// Long enough to fix a firewall that blocks the peer port.
const MEMBER_TOKEN_TTL: Duration = Duration::from_secs(24 * 3600);

/// A server's side of `synod join`.
#[derive(Clone)]
pub struct NodeAdmission {
    pub control: ControlKeyspace,
    pub secrets: SecretStore,
    pub cluster: Arc<dyn Cluster>,
    /// The file with the members' CA.
    pub member_authority: PathBuf,
}

impl NodeAdmission {
    /// Admits a node. The token is spent last, so that a refused request can be corrected.
    pub async fn admit(
        &self,
        request: NodeJoinRequest,
    ) -> Result<NodeJoinResponse, AdmissionError> {
        let token: NodeToken = request.token.parse()?;
        let mut labels = BTreeMap::new();
        let mut txn = if token.is_for_pods(&self.control).await? {
            remove_predecessors(self.control.store(), &*self.cluster, token.role, &request).await?;
            if token.role == NodeRole::Worker {
                labels.insert(NodeRecord::GATEWAY.to_owned(), "true".to_owned());
            }
            Txn::new(Vec::new())
        } else {
            self.prepare_redeem(&token).await?
        };
        let store = &**self.control.store();
        let nodes = list_nodes(store).await?;
        check_node(&request.name, &request.address, &nodes)?;
        if !request.adopt_data {
            check_no_data(store, &request.name).await?;
        }
        let purpose = match (token.role, request.address.peer_port) {
            (NodeRole::Server, Some(_)) => NodePurpose::Server,
            (NodeRole::Worker, None) => NodePurpose::Worker,
            _ => return Err(AdmissionError::Invalid("only servers have a peer port".into())),
        };
        let node = NodeRecord {
            name: request.name,
            id: synod_base::hex(&random::<8>()?),
            role: token.role,
            address: request.address,
            labels,
            scheduling: Scheduling::Active,
            joined_ms: now_ms(),
        };
        let ca = load_ca(&self.secrets).await?;
        let node_chain = ca.issue(&node.name, &node.id, purpose, &request.node_request)?;
        let tunnel_chain =
            ca.issue(&node.name, &node.id, NodePurpose::Tunnel, &request.tunnel_request)?;
        let mut server = match peer_url(&node.address) {
            Some(url) => Some(self.add_learner(url, &nodes).await?),
            None => None,
        };

        let key = NodeRecord::key(&node.name);
        let range = KeyRange::key(key.clone());
        txn.compares.push(Compare { keyspace: SYNOD, range, check: KeyCheck::Absent });
        txn.then.push(Op::Put(Put::new(SYNOD, key, node.encode())));
        if !store.txn(txn).await?.succeeded {
            let message = "another machine has just joined with this token or this name";
            return Err(AdmissionError::Conflict(message.into()));
        }
        // Read the keys only now: a later rotation sees the record, and sends its key to the node.
        if let Some(server) = &mut server {
            server.root_keys = self.secrets.root_keys().await?.to_text();
        }
        let servers = server_addresses(&nodes);
        Ok(NodeJoinResponse { node, node_chain, tunnel_chain, servers, server })
    }

    /// Checks the token, and returns a transaction that spends it.
    async fn prepare_redeem(&self, token: &NodeToken) -> Result<Txn, AdmissionError> {
        let (keyspace, range) = (self.control.id().await?, KeyRange::key(token.key()));
        let listing = list(&**self.control.store(), keyspace, std::slice::from_ref(&range)).await?;
        let kv = listing.kvs.first().ok_or(AdmissionError::UnknownToken)?;
        if TokenRecord::from_key_value(kv)?.1.expires_ms <= now_ms() {
            return Err(AdmissionError::UnknownToken);
        }
        let check = KeyCheck::ModRevision(CompareOp::Equal, kv.mod_revision);
        let delete = Op::Delete(DeleteRange::new(keyspace, range.clone()));
        Ok(Txn::new(vec![delete]).when(Compare { keyspace, range, check }))
    }

    /// Adds a member without a vote. Its daemon promotes it once the whole node works, so a join
    /// that fails earlier does not change the quorum.
    async fn add_learner(
        &self,
        url: String,
        nodes: &[NodeRecord],
    ) -> Result<ServerGrant, AdmissionError> {
        let member_authority = ClusterCa::load(&self.member_authority)?.to_pem();
        let members = self.cluster.members(Consistency::Linearizable).await?;
        // An earlier attempt may have added the member, but not the node.
        let is_added = nodes.iter().all(|node| peer_url(&node.address).as_ref() != Some(&url))
            && members
                .iter()
                .any(|member| member.name.is_empty() && member.peer_urls.contains(&url));
        if !is_added {
            self.cluster.add_member(NewMember { peer_urls: vec![url], is_learner: true }).await?;
        }
        let voters = members.into_iter().filter(|member| !member.is_learner);
        Ok(ServerGrant {
            root_keys: String::new(),
            member_authority,
            member_token: self.cluster.invite(MEMBER_TOKEN_TTL).await?,
            peer_urls: voters.flat_map(|member| member.peer_urls).collect(),
        })
    }
}
