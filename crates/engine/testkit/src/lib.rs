//! Shared test support. Product crates use it only as a dev-dependency.

pub mod conformance;
mod faulty_store;
mod gate;
mod memory_store;
mod ports;
#[cfg(test)]
mod tests;

pub use faulty_store::{
    Availability, FaultyStore, HeldTxn, StalledWatch, WritePhase, unreachable_error,
};
pub use gate::WriteGate;
pub use memory_store::MemoryStore;
pub use ports::{reserved_address, reserved_address_on};
