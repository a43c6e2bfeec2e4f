//! What a transport is made with.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use synod_base::MemberId;
use synod_crypto::ed25519::{PublicKey, SigningKey};
use synod_crypto::{HostCredentials, MemberCredentials, MemberIdentity};
use synod_task::Tasks;

use crate::frame::{KEYED_PAYLOAD_BYTES_MAX, PAYLOAD_BYTES_MAX};
use crate::progress_store::PeerProgressStore;

/// How members make sure of each other.
#[derive(Clone, Debug)]
pub enum PeerSecurity {
    /// By certificates of the cluster's authority, both ways.
    MemberCertificates(Arc<MemberCredentials>),
    /// By certificates of an operator's authority, both ways: whoever has one is a member, and says
    /// itself which.
    HostCertificates(HostCredentials),
    /// By the key that is pinned for each member, both ways. This is for members that may lie: nothing that
    /// a peer says has an effect beyond its own connections. Nobody can ask to join, and `data_dir` and
    /// `own_addresses` are not looked at. A message has less than 15 MiB.
    PinnedKeys {
        /// This member's own, until [`TransportHandle::set_key`](crate::TransportHandle::set_key).
        key: Arc<SigningKey>,
        /// Who the members are, until [`TransportHandle::set_pins`](crate::TransportHandle::set_pins). This one may be among them.
        pins: BTreeMap<MemberId, PublicKey>,
    },
    /// Not at all, and therefore only on this machine: other addresses are refused.
    LoopbackOnly,
    /// Not at all, on any address, because the operator said so.
    None,
}

impl PeerSecurity {
    /// How long a member's frames may be.
    pub(crate) fn payload_bytes_max(&self) -> usize {
        match self {
            Self::PinnedKeys { .. } => KEYED_PAYLOAD_BYTES_MAX,
            _ => PAYLOAD_BYTES_MAX,
        }
    }
}

/// What a transport is made with.
#[derive(Clone, Debug)]
pub struct TransportOptions {
    /// The member that speaks.
    pub identity: MemberIdentity,
    /// Where to listen; port 0 takes a free one.
    pub listen: SocketAddr,
    /// How members make sure of each other.
    pub security: PeerSecurity,
    /// The member's data directory. Beside the data the transport remembers whom the member has met,
    /// and so notices one that comes back without its own. Unless set, that ends with the process.
    pub data_dir: Option<PathBuf>,
    /// Where this member was reached last (`host:port`). If it answers there now, this directory is a copy.
    pub own_addresses: Vec<String>,
    /// What the member remembers of how far the others have come. Unless set, nobody is asked or told.
    pub progress_store: Option<Arc<PeerProgressStore>>,
    /// What this member understands; peers are told.
    pub feature_level: u32,
    /// Bytes that may wait for one peer. Raft has up to 8 MiB on their way to a follower.
    pub queue_bytes_max: usize,
    /// Messages that may wait for one peer.
    pub queue_frames_max: usize,
    /// What runs for the transport is a part of these, and so is what fails of it. It ends with them.
    pub tasks: Tasks,
}

impl TransportOptions {
    /// The usual bounds, and a task tree of the transport's own.
    #[must_use]
    pub fn new(identity: MemberIdentity, listen: SocketAddr, security: PeerSecurity) -> Self {
        Self {
            identity,
            listen,
            security,
            data_dir: None,
            own_addresses: Vec::new(),
            progress_store: None,
            feature_level: 1,
            queue_bytes_max: 32 << 20,
            queue_frames_max: 4096,
            tasks: Tasks::new(),
        }
    }
}
