//! Tests clusters of replicas on simulated disks. Byzantine faults are tested separately, by the
//! simulator.

mod calls;
mod cluster;
mod leases;
mod restarts;
mod transfer;
