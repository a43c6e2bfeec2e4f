//! The requests and responses of the CA's routes.

use std::collections::BTreeMap;

use http::Request;
use http::header::CONTENT_TYPE;
use serde::{Deserialize, Serialize};
use synod_http_client::{ClientBody, read_body};

use crate::{IdentityStatus, MeshRoot, RotationStep};

/// `GET` returns a [`MeshCaStatus`], and so does the `POST` of a [`RotationRequest`].
pub const STATUS_PATH: &str = "/v1/mesh-ca";
/// Takes [`SigningRequests`], and returns [`SignedCertificates`].
pub const SIGN_PATH: &str = "/v1/worker/mesh-certificates";
/// Returns the node's [`NodeCertificates`](crate::NodeCertificates), once its data plane uses them.
pub const REPORT_PATH: &str = "/v1/local/mesh-certificates";

/// The most identities in one request.
pub const REQUESTS_MAX: usize = 64;
const STATUS_BYTES_MAX: usize = 256 << 20;

/// Certificate requests as PEM, by identity.
pub type SigningRequests = BTreeMap<String, String>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SignedCertificates {
    /// The id of the root that signed.
    pub root: String,
    /// By the server's clock.
    pub issued_ms: u64,
    /// As PEM, by identity. Omits the identities that the node may not have.
    pub certificates: BTreeMap<String, String>,
}

/// Requests the step after the one at `revision`. Has no effect if the step has changed since, or if
/// a node has not confirmed it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RotationRequest {
    pub revision: u64,
    /// The nodes that need not confirm.
    #[serde(default)]
    pub skip: Vec<String>,
}

/// The default describes a cluster without a CA.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct MeshCaStatus {
    pub trust_domain: Option<String>,
    pub step: RotationStep,
    /// The store's revision at which the step began.
    pub revision: u64,
    pub signer: Option<String>,
    pub roots: Vec<MeshRoot>,
    pub nodes: Vec<MeshNodeStatus>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MeshNodeStatus {
    pub name: String,
    /// The reason why the node does not confirm the step.
    pub problem: Option<String>,
    pub identities: Vec<IdentityStatus>,
}

impl MeshCaStatus {
    /// Returns the name and the problem of each node that has not confirmed, except those in `skip`.
    pub fn unconfirmed<'a>(
        &'a self,
        skip: &'a [String],
    ) -> impl Iterator<Item = (&'a str, &'a str)> {
        let awaited = self.nodes.iter().filter(|node| !skip.contains(&node.name));
        awaited.filter_map(|node| Some((node.name.as_str(), node.problem.as_deref()?)))
    }

    /// Returns the request for the status, or with `rotation` for the next step.
    pub fn request(rotation: Option<&RotationRequest>) -> Request<ClientBody> {
        let (request, body) = match rotation {
            Some(rotation) => (
                Request::post(STATUS_PATH).header(CONTENT_TYPE, "application/json"),
                serde_json::to_vec(rotation).expect("the request has no maps"),
            ),
            None => (Request::get(STATUS_PATH), Vec::new()),
        };
        request.body(ClientBody::Full(body.into())).expect("the path and the header are valid")
    }

    /// Reads the body of a successful response.
    pub async fn read(body: hyper::body::Incoming) -> std::io::Result<Self> {
        let body = read_body(body, STATUS_BYTES_MAX).await.map_err(std::io::Error::other)?;
        Ok(serde_json::from_slice(&body)?)
    }
}
