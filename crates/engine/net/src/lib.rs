//! The framed transport between members. It moves bytes and decides nothing.
//!
//! Each member connects to each of its peers and sends on that connection; what the peer sends
//! comes by the peer's own. So there is one connection per direction, and only answers to questions
//! and notes flow back. A message arrives once, in order, or not at all: Raft makes up
//! for loss. What waits for one peer is bounded and delays no other.
//!
//! Two members talk only if each is still the one that the other met first: one that has lost its data
//! directory has also lost what it had promised. Whom to believe in that is decided by `synod-peer-identity`.
//! Members with a [`PeerProgressStore`] also refuse one that has gone back in time, or runs twice.
//! Under [`PeerSecurity::PinnedKeys`] peers may lie, so none is believed and only its key counts.
//!
//! [`TransportHandle::send`] writes to the socket itself when it can. What one read brought is handed over
//! in one call, so that the thread which owns the replica is woken once for it.
//!
//! ```
//! use std::sync::mpsc::{Sender, channel};
//!
//! use synod_base::{ClusterId, GroupId, MemberId};
//! use synod_crypto::MemberIdentity;
//! use synod_net::{Frame, Handler, Messages, Options, Question, Security, Transport};
//!
//! /// Passes messages on to the thread that owns the replica, one wake-up for all.
//! struct ToCore(Sender<Vec<(MemberId, Vec<u8>)>>);
//!
//! impl Handler for ToCore {
//!     fn on_messages(&self, from: MemberId, messages: Messages<'_>) {
//!         // Here a member decodes the bytes, off the core thread.
//!         let _ = self.0.send(messages.map(|(_group, bytes)| (from, bytes.to_vec())).collect());
//!     }
//!
//!     fn on_question(&self, question: Question) {
//!         question.answer(b"the membership, for example");
//!     }
//! }
//!
//! let start = |id| {
//!     let member = MemberId::new(id);
//!     let identity = MemberIdentity { cluster: ClusterId::new(1), member };
//!     let any_port = ([127, 0, 0, 1], 0).into();
//!     let (sender, received) = channel();
//!     let options = Options::new(identity, any_port, Security::LoopbackOnly);
//!     (member, Transport::bind(options, ToCore(sender)).unwrap(), received)
//! };
//! let (one, one_transport, _) = start(1);
//! let (two, two_transport, received) = start(2);
//! let handle = one_transport.handle();
//! handle.set_peers([(two, vec![two_transport.address().to_string()])]);
//!
//! let mut frame = Frame::new();
//! frame.copy(b"hello");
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
