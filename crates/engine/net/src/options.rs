//! The transport's configuration.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use synod_base::MemberId;
use synod_crypto::ed25519::{PublicKey, SigningKey};
use synod_crypto::{HostCredentials, MemberCredentials, MemberIdentity};
use synod_task::Tasks;

use crate::frame::{PAYLOAD_BYTES_MAX, UNTRUSTED_PAYLOAD_BYTES_MAX};
use crate::progress_store::PeerProgressStore;

/// The way members authenticate each other.
#[derive(Clone, Debug)]
pub enum PeerSecurity {
    /// Mutual TLS with certificates from the cluster's own authority.
    MemberCertificates(Arc<MemberCredentials>),
    /// Mutual TLS with certificates from the operator's authority. Any certificate holder may claim
    /// any member id.
    HostCertificates(HostCredentials),
    /// Mutual TLS with a pinned key per member, for peers that may be Byzantine. A peer's claims
    /// affect only its own connections. Join requests are rejected, `data_dir` and `own_addresses`
    /// are ignored, and messages must be below 15 MiB.
    PinnedKeys {
        /// This member's initial key. See [`set_key`](crate::TransportHandle::set_key).
        key: Arc<SigningKey>,
        /// The members' initial keys, which may include this member's. See
        /// [`set_pins`](crate::TransportHandle::set_pins).
        pins: BTreeMap<MemberId, PublicKey>,
    },
    /// No authentication, and therefore only loopback addresses.
    LoopbackOnly,
    /// No authentication on any address, at the operator's request.
    None,
}

impl PeerSecurity {
    /// Returns the payload limit for frames from members.
    pub(crate) fn payload_bytes_max(&self) -> usize {
        match self {
            Self::PinnedKeys { .. } => UNTRUSTED_PAYLOAD_BYTES_MAX,
            _ => PAYLOAD_BYTES_MAX,
        }
    }
}

/// The configuration of a [`PeerTransport`](crate::PeerTransport).
#[derive(Clone, Debug)]
pub struct TransportOptions {
    /// The local member.
    pub identity: MemberIdentity,
    /// Port 0 picks a free port.
    pub listen: SocketAddr,
    pub security: PeerSecurity,
    /// The directory for the peers' incarnations, which reveal a peer that returns without its
    /// data. With `None`, they are kept only in memory.
    pub data_dir: Option<PathBuf>,
    /// This member's last known addresses (`host:port`). If it already responds at one, this
    /// directory is a copy.
    pub own_addresses: Vec<String>,
    /// Enables the exchange of progress reports, which detects rolled-back and cloned members.
    pub progress_store: Option<Arc<PeerProgressStore>>,
    /// The highest feature level that this member supports. It is sent in the handshake.
    pub feature_level: u32,
    /// The maximum size of one peer's send queue. Raft keeps up to 8 MiB in flight to a follower.
    pub queue_bytes_max: usize,
    /// The maximum number of frames in one peer's send queue.
    pub queue_frames_max: usize,
    /// The parent of the transport's tasks. It receives their failures, and cancelling it stops the
    /// transport.
    pub tasks: Tasks,
}

impl TransportOptions {
    /// Returns the default options, with a new task tree.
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
