//! The server of the native protocol, which exposes the store to remote clients.
//!
//! [`synod_remote::wire`] describes the protocol. Each connection is one task, which reads calls,
//! dispatches them to the store and sends responses in completion order. If a client stops reading,
//! its connection stops accepting calls and eventually times out. Other clients are unaffected, and
//! the store retains only the positions of that client's watches.
//!
//! A member of a PBFT store serves only signed requests and public information (see the `pbft`
//! module), so its port needs no TLS for access control.

mod attest;
mod connection;
mod dispatch;
mod front;
mod pbft;
mod state;
mod stream;

pub use front::NativeFront;
