//! Tests of the server on the store's state machine, with exact control of calls and of the mirror.

mod ensemble;
mod import;
mod limits;
mod sessions;
mod tree;
mod watches;
mod wire;
