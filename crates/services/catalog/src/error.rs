//! Catalog errors.

/// The reason that a change failed. Only a store error can leave its outcome unknown.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CatalogError {
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Denied(String),
    #[error("{0:?} belongs to an app that Synod runs; change it with `synod up` or `synod down`")]
    ReadOnly(String),
    #[error("Unknown node {0:?}; register it first")]
    UnknownNode(String),
    #[error("Unknown service ID {0:?}; register it first")]
    UnknownService(String),
    #[error("Unknown check ID {0:?}; register it first")]
    UnknownCheck(String),
    #[error(transparent)]
    Store(#[from] synod_store::Error),
}
