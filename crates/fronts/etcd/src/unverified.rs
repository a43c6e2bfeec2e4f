//! Marks a PBFT member's etcd responses as unverified, because no quorum has confirmed them.
//!
//! Tools treat a member as unhealthy if its status lists any error. The marker therefore goes into
//! fields that etcdctl only prints: the version and the member names.

use std::convert::identity;

use http::{HeaderValue, Response};
use synod_etcd_proto::VERIFIED_HEADER;
use synod_store::Cluster;
use tonic::body::Body;

/// Returns a function that adds [`VERIFIED_HEADER`] to a response if the member runs PBFT.
pub(crate) fn marker(cluster: &dyn Cluster) -> fn(Response<Body>) -> Response<Body> {
    if cluster.runs_pbft() { mark } else { identity }
}

fn mark(mut response: Response<Body>) -> Response<Body> {
    response.headers_mut().insert(VERIFIED_HEADER, HeaderValue::from_static("no"));
    response
}

/// Under PBFT, appends the marker as build metadata, which semver comparisons ignore.
pub(crate) fn mark_version(cluster: &dyn Cluster, version: &str) -> String {
    match cluster.runs_pbft() {
        true if version.contains('+') => format!("{version}.unverified"),
        true => format!("{version}+unverified"),
        false => version.to_owned(),
    }
}

pub(crate) fn mark_name(cluster: &dyn Cluster, name: String) -> String {
    if cluster.runs_pbft() { name + " (unverified)" } else { name }
}
