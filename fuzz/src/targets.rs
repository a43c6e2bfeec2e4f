//! The list of fuzz targets.

mod codec;
mod commands;
mod directory;
mod etcd;
mod events;
mod gateway;
mod manifest;
mod member_fixture;
mod native;
mod pbft;
mod peers;
mod static_cluster;
mod tokens;
mod zookeeper;

use crate::target::FuzzTarget;

/// All targets, sorted by name.
pub(crate) const ALL: &[FuzzTarget] = &[
    commands::TARGET,
    directory::DIRECTORY,
    etcd::GRPC,
    etcd::HTTP,
    etcd::JSON,
    etcd::TOKEN,
    events::TARGET,
    gateway::TARGET,
    manifest::TARGET,
    native::TARGET,
    pbft::TARGET,
    peers::TARGET,
    directory::RECORDING,
    directory::SNAPSHOT,
    tokens::TARGET,
    zookeeper::TARGET,
];
