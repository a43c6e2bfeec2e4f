//! The peer transport over loopback sockets.

mod keys;
mod names;
mod transport;
