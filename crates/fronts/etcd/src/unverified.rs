//! How a member of a PBFT store says that its etcd API is only its own word.
//!
//! The status has a list of errors, but tools take a member with any for unhealthy. So the word stands
//! where etcdctl only prints it: in the version, and in the members' names.

use std::convert::identity;

use http::{HeaderValue, Response};
use synod_etcd_proto::VERIFIED_HEADER;
use synod_store::Cluster;
use tonic::body::Body;

/// What gives a response the header, if the member is a party.
pub(crate) fn marker(cluster: &dyn Cluster) -> fn(Response<Body>) -> Response<Body> {
    if cluster.runs_pbft() { mark } else { identity }
}

fn mark(mut response: Response<Body>) -> Response<Body> {
    response.headers_mut().insert(VERIFIED_HEADER, HeaderValue::from_static("no"));
    response
}

/// The word is build metadata, which comparisons of semantic versions ignore.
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
