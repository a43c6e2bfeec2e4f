//! The messages and services of the etcd v3 API, generated from the files in `proto/`.
//!
//! The generated code is committed, so building Synod needs no protobuf compiler. A test
//! regenerates it and fails if it differs. With `SYNOD_REWRITE` set, the test updates it instead.

macro_rules! generated {
    ($($(#[$doc:meta])* $name:ident = $file:literal;)+) => {
        $(
            $(#[$doc])*
            #[allow(
                unreachable_pub,
                clippy::all,
                clippy::needless_pass_by_value,
                reason = "generated"
            )]
            pub mod $name {
                include!(concat!("generated/", $file, ".rs"));
            }
        )+
    };
}

generated! {
    /// Users, roles and permissions.
    authpb = "authpb";
    /// The KV, Watch, Lease, Cluster, Maintenance and Auth services.
    etcdserverpb = "etcdserverpb";
    /// The standard gRPC health service.
    health = "grpc.health.v1";
    /// Keys, values and events.
    mvccpb = "mvccpb";
    /// Elections run by the server.
    v3electionpb = "v3electionpb";
    /// Locks taken by the server.
    v3lockpb = "v3lockpb";
}

/// All messages and services as a `google.protobuf.FileDescriptorSet`, for conversion to other
/// formats such as JSON.
pub const DESCRIPTORS: &[u8] = include_bytes!("generated/descriptors.bin");

/// A header that PBFT members set to `no` on every response, because a single member's response
/// cannot be trusted.
pub const VERIFIED_HEADER: &str = "synod-verified";
