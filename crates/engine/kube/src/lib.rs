//! A client for one namespace of Kubernetes' API.
//!
//! The `kube` crate reads kubeconfig, authenticates and connects. Objects are plain JSON, because
//! each typed kind adds much code to the build.

mod client;
mod error;
mod exec;
mod kubeconfig;
mod location;
mod logs;
mod port_forward;
mod watch;

pub use client::{KubeClient, KubeFuture, WriteMode};
pub use error::KubeError;
pub use exec::{PodCommand, PodInput, PodOutput};
pub use location::KubeLocation;
pub use logs::{PodLog, PodLogLine, PodLogOptions};
pub use watch::WatchEvent;
