//! The messages of OTLP, generated from the files in `proto/`. They decode from protobuf and from JSON.
//!
//! The `opentelemetry-proto` crate has the same types, but depends on the whole OpenTelemetry SDK.
//!
//! The generated code is committed, so building Synod needs no protobuf compiler. A test generates it
//! again and fails if it differs. With `SYNOD_REWRITE` set, the test updates the files instead.

mod json;

macro_rules! packages {
    ($prefix:literal: $($name:ident),+) => {
        $(
            #[allow(clippy::all, reason = "generated")]
            pub mod $name {
                pub mod v1 {
                    include!(concat!("generated/", $prefix, ".", stringify!($name), ".v1.rs"));
                }
            }
        )+
    };
}

packages!("opentelemetry.proto": common, logs, metrics, resource, trace);

/// Export requests and their responses.
pub mod collector {
    packages!("opentelemetry.proto.collector": logs, metrics, trace);
}
