//! The errors of requests to Kubernetes.

use std::error::Error;
use std::iter::successors;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KubeError {
    #[error("cannot load the Kubernetes configuration: {0}")]
    Config(String),
    /// The API server refused the request with this HTTP status.
    #[error("{message}")]
    Status { code: u16, message: String },
    /// The outcome of a write is unknown.
    #[error("cannot reach the Kubernetes API server: {0}")]
    Transport(String),
}

impl KubeError {
    #[must_use]
    pub fn has_status(&self, status: u16) -> bool {
        matches!(self, Self::Status { code, .. } if *code == status)
    }

    pub(crate) fn config(error: &dyn Error) -> Self {
        Self::Config(error.to_string())
    }

    pub(crate) fn transport(error: &(dyn Error + 'static)) -> Self {
        let cause = successors(Some(error), |&error| error.source()).last().unwrap_or(error);
        Self::Transport(cause.to_string())
    }
}

impl From<kube::Error> for KubeError {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) => Self::Status { code: status.code, message: status.message },
            kube::Error::Auth(error) => Self::config(&error),
            error => Self::transport(&error),
        }
    }
}
