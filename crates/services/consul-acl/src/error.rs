//! Errors. Clients match on the first words of their messages.

#[derive(Debug, thiserror::Error)]
pub enum AclError {
    #[error("ACL support disabled")]
    Disabled,
    /// The token or policy is unknown, deleted or expired.
    #[error("ACL not found")]
    NotFound,
    #[error(
        "Permission denied: ACL bootstrap no longer allowed; if the management token is lost, \
         start a server with --consul-management-token-file"
    )]
    AlreadyBootstrapped,
    #[error("{0}")]
    Invalid(String),
    #[error("this server has not caught up with the ACL changes; nothing was changed, try again")]
    Lagging,
    #[error("the ACL change was committed, but this server has not applied it yet")]
    CommittedButLagging,
    #[error(transparent)]
    Random(#[from] synod_crypto::Error),
    #[error(transparent)]
    Store(#[from] synod_store::Error),
}
