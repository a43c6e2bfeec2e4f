//! The endpoints of services that Synod calls.

/// A service's HTTP endpoint that receives events, or calls from sagas or the gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    pub service: String,
    pub port: String,
    /// The path, with its leading slash.
    pub path: String,
}
