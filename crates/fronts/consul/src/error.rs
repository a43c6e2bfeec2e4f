//! Error responses, which are plain text.

use http::StatusCode;
use synod_bexpr::FilterError;
use synod_consul_policy::PermissionDenied;
use synod_store::Error;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct ConsulError {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
}

impl ConsulError {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }

    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn forbidden(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    pub(crate) fn too_large(message: impl Into<String>) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, message)
    }

    pub(crate) fn internal(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }

    /// Refuses a feature of Consul. The status is not 404, which clients treat as an empty result.
    pub(crate) fn unsupported(feature: &str) -> Self {
        let message =
            format!("Synod does not support {feature}; see docs/discovery/compatibility.md");
        Self::new(StatusCode::NOT_IMPLEMENTED, message)
    }
}

impl From<Error> for ConsulError {
    fn from(error: Error) -> Self {
        // Consul's clients retry status 500, and some match the text "No cluster leader".
        match error {
            Error::Busy | Error::Unreachable { .. } => {
                Self::internal(format!("No cluster leader: {error}"))
            }
            Error::TooLarge { .. } => Self::too_large(error.to_string()),
            _ => Self::internal(error.to_string()),
        }
    }
}

impl From<PermissionDenied> for ConsulError {
    fn from(error: PermissionDenied) -> Self {
        Self::forbidden(error.to_string())
    }
}

impl From<FilterError> for ConsulError {
    fn from(error: FilterError) -> Self {
        Self::bad_request(error.to_string())
    }
}
