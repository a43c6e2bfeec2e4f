//! Tests listeners and the accept loop from the client's side.

mod connections;
mod sockets;
