//! An empty crate that depends on the etcd client, so that the client's own tests can be run.
