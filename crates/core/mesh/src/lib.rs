//! The decisions of the service mesh: who may call which service, and which hosts it may reach.
//!
//! [`effective_rules`] derives an app's rules from its manifest. An [`AppPolicy`] applies them to a
//! [`MeshCall`] or an [`OutsideHost`]. The data plane counts its decisions as [`MeshEdge`]s.

mod edge;
mod egress;
mod identity;
mod policy;
mod retired;
mod rules;

pub use edge::{EdgeKey, EdgeLog, EdgeVerdict, MeshEdge};
pub use egress::{HostKind, OutsideHost};
pub use identity::{IdentityKind, MeshIdentity};
pub use policy::{AppPolicy, CallKind, Denial, MeshCall};
pub use retired::{RetiredRule, retire_rules};
pub use rules::{TargetRules, effective_rules};

/// The request header in which a service receives its caller's [`MeshIdentity`].
pub const CALLER_HEADER: &str = "synod-caller";

/// The header in which the daemon proves to its data plane that a request is a saga's or a
/// subscription's. It is not forwarded.
pub const PROOF_HEADER: &str = "synod-caller-proof";
