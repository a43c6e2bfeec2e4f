//! The native protocol's server: the store's port for clients elsewhere.
//!
//! The protocol is described where the client is, in [`synod_remote::wire`]. A connection is one task.
//! It reads a call, has the store answer it, and sends answers in the order in which they are ready.
//! When a client does not take what it asked for, its connection stops reading and ends after a while;
//! nobody else notices, and the store holds nothing for it but the place of its watches in the history.
//!
//! A member of a PBFT store serves only signed requests and what anyone may know (`party`), so its port
//! needs no TLS to keep strangers from reading and writing.

mod attest;
mod connection;
mod dispatch;
mod front;
mod pbft;
mod shared;
mod stream;

pub use front::NativeFront;
