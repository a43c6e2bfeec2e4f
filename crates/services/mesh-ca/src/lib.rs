//! Issues the certificates of the mesh, and rotates their CA.
//!
//! Each node derives its identities from its [`NodeAssignments`], and keeps their keys in a
//! [`CertificateSet`]. A server's [`MeshAuthority`] derives the same identities, and signs only
//! those. All nodes watch the [`MeshTrust`], whose steps replace the root.

mod assignments;
mod authority;
mod certificate_set;
mod message;
mod report;
#[cfg(test)]
mod tests;
mod trust;

pub use assignments::{NodeAssignments, meshed_app};
pub use authority::{MeshAuthority, MeshCaError, RequestingNode};
pub use certificate_set::{CertificateSet, PendingKeys};
pub use message::{
    MeshCaStatus, MeshNodeStatus, REPORT_PATH, REQUESTS_MAX, RotationRequest, SIGN_PATH,
    STATUS_PATH, SignedCertificates, SigningRequests,
};
pub use report::{IdentityStatus, NodeCertificates};
pub use trust::{MeshRoot, MeshTrust, RotationStep};
