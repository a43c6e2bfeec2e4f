//! Tests a member through the `Store` and `Cluster` traits.

mod cluster;
mod conformance;
mod directory;
mod flight;
mod golden;
mod records;
mod restart;
mod restore;
mod shutdown;
mod small_disk;
mod support;
