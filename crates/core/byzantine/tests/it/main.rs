//! Tests clusters of replicas on simulated disks. The lab tests Byzantine behaviour against the
//! protocol core.

mod calls;
mod cluster;
mod leases;
mod restarts;
mod transfer;
