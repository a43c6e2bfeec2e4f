//! The framed transport between members.
//!
//! Each member dials every peer and sends on that connection, so there is one connection per
//! direction. Only responses and progress reports flow back. Messages arrive in order and at most
//! once; Raft recovers from loss. Each peer's send queue is bounded, and does not delay other
//! peers.
//!
//! A member's *incarnation* is the random id of its data directory.
//! Two members connect only if each still has the incarnation that the other first saw, because a
//! member that lost its data directory also lost its votes and entries. `synod-peer-identity` makes
//! these decisions. Members with a [`PeerProgressStore`] also reject rolled-back and cloned peers.
//! Under [`PeerSecurity::PinnedKeys`], peers may be Byzantine, so their claims are ignored and only
//! their keys count.
//!
//! [`TransportHandle::send`] writes directly to the socket when it can. All messages of one read
//! are delivered in one call, so the replica's thread is woken only once.
//!
//! ```
//! use std::sync::mpsc::{Sender, channel};
//!
//! use synod_base::{ClusterId, GroupId, MemberId};
//! use synod_crypto::MemberIdentity;
//! use synod_net::{
//!     MessageBatch, PeerFrame, PeerHandler, PeerRequest, PeerSecurity, PeerTransport,
//!     TransportOptions,
//! };
//!
//! /// Forwards each batch to the thread that owns the replica.
//! struct Forwarder(Sender<Vec<(MemberId, Vec<u8>)>>);
//!
//! impl PeerHandler for Forwarder {
//!     fn on_messages(&self, from: MemberId, messages: MessageBatch<'_>) {
//!         // Here a member decodes the bytes, off the core thread.
//!         let _ = self.0.send(messages.map(|(_group, bytes)| (from, bytes.to_vec())).collect());
//!     }
//!
//!     fn on_request(&self, request: PeerRequest) {
//!         request.respond(b"the membership, for example");
//!     }
//! }
//!
//! let start = |id| {
//!     let member = MemberId::new(id);
//!     let identity = MemberIdentity { cluster: ClusterId::new(1), member };
//!     let any_port = ([127, 0, 0, 1], 0).into();
//!     let (sender, received) = channel();
//!     let options = TransportOptions::new(identity, any_port, PeerSecurity::LoopbackOnly);
//!     (member, PeerTransport::bind(options, Forwarder(sender)).unwrap(), received)
//! };
//! let (one, one_transport, _) = start(1);
//! let (two, two_transport, received) = start(2);
//! let handle = one_transport.handle();
//! handle.set_peers([(two, vec![two_transport.address().to_string()])]);
//!
//! let mut frame = PeerFrame::new();
//! frame.extend_from_slice(b"hello");
//! assert!(handle.send(two, GroupId::new(1), frame));
//! assert_eq!(received.recv().unwrap(), [(one, b"hello".to_vec())]);
//! ```

mod dial;
mod duplicate_check;
mod fingerprint;
mod foreign_members;
mod frame;
mod frame_reader;
#[doc(hidden)]
pub mod fuzzing;
mod handler;
mod handshake;
mod incarnations;
mod join;
mod keyring;
mod listen;
mod options;
mod peer;
mod pending_handshakes;
mod progress_store;
mod reloadable_config;
mod report_exchange;
mod report_message;
mod send_queue;
mod transport;
mod watermark_file;

pub use frame::PeerFrame;
pub use handler::{MessageBatch, PeerHandler, PeerRequest};
pub use incarnations::stored_rejection;
pub use join::{JoinRequestError, JoinSecurity, is_up, request_as_non_member};
pub use options::{PeerSecurity, TransportOptions};
pub use peer::PeerStatus;
pub use progress_store::PeerProgressStore;
pub use transport::{PeerRequestError, PeerTransport, TransportBindError, TransportHandle};
