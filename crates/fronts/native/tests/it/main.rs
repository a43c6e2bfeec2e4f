//! Tests the native front through its clients.

mod bad_clients;
mod conformance;
mod disconnects;
mod fakes;
mod faulty_members;
mod fixtures;
mod flaky_proxy;
mod pbft_cluster;
mod proofs;
mod records;
mod server;
