//! Tests of the replica's public API on a model disk.

mod backup;
mod cluster;
mod commit_conflict;
mod crash;
mod disk_pressure;
mod faults;
mod feature_levels;
mod fixture;
mod flight;
mod leases;
mod loading;
mod messages;
mod random_faults;
mod records;
mod repair;
mod replay;
mod replication;
mod salvage;
mod snapshot_transfer;
mod snapshots;
mod watches;
mod writes;
