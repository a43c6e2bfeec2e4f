//! A member through the port.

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
