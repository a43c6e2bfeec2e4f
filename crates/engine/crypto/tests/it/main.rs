//! Signatures and handshakes through the public API.

mod ed25519;
mod handshake;
mod mesh;
