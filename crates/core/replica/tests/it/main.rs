//! The replica through its public interface, over a model disk.

mod backup;
mod cluster;
mod crash;
mod denial;
mod faults;
mod flight;
mod leases;
mod levels;
mod loading;
mod messages;
mod records;
mod repair;
mod replay;
mod replication;
mod salvage;
mod setbacks;
mod snapshots;
mod storm;
mod transfer;
mod watches;
mod world;
mod writes;
