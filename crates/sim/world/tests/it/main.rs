//! Whole runs through the public API.

mod counting_observer;
mod faults;
mod paxos;
mod scripts;
mod store;
mod trace;
