//! The reasons for which a change of nodes or bindings fails.

use synod_controller::CorruptValueError;
use synod_store::ClusterChangeError;

#[derive(Debug, thiserror::Error)]
pub enum FleetError {
    #[error("another command changed this meanwhile; try again")]
    Concurrent,
    #[error(transparent)]
    Corrupt(#[from] CorruptValueError),
    #[error(
        "{service} is a daemon with its own data on node {node}; to replace that, use \
         `synod data import --slot {slot}`"
    )]
    DaemonHasData { service: String, node: String, slot: u32 },
    #[error(
        "node {node} has the data of {}; move it with `synod data move`, or pass --force to leave \
         it there",
        slots.join(", ")
    )]
    HasData { node: String, slots: Vec<String> },
    #[error("node {node} runs {}; {remedy}", instances.join(", "))]
    HasInstances { node: String, instances: Vec<String>, remedy: String },
    #[error("label {key:?} is invalid: {reason}")]
    InvalidLabel { key: String, reason: &'static str },
    #[error("{0} is the only live server; add another one first")]
    IsSelf(String),
    #[error(transparent)]
    Member(#[from] ClusterChangeError),
    #[error("there is no node {0:?}; `synod node ls` lists them")]
    NodeNotFound(String),
    #[error("this daemon belongs to no cluster; `synod cluster init` creates one")]
    NotCluster,
    #[error("{0} is not deployed; run `synod up`, and then `synod stop {0}`")]
    NotDeployed(String),
    #[error("{0} depends on the files of its node; add `image` or `artifact` to the service")]
    Pinned(String),
    #[error("the data is in use; run `synod stop {}` first", .0.join(" "))]
    Running(Vec<String>),
    #[error("{0} has no data on any node; `synod data ls` lists the slots")]
    SlotNotFound(String),
    #[error(transparent)]
    Store(#[from] synod_store::Error),
}
