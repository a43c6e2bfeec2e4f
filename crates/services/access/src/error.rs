//! Errors of permission checks, logins and administration.

use synod_store::Error as StoreError;

/// A request was denied, or could not be checked or applied.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    #[error("failed to hash a password or generate a key")]
    Crypto,
    #[error("the token is invalid or has expired")]
    InvalidToken,
    #[error("permission denied")]
    PermissionDenied,
    #[error("failed to read from the store")]
    Read(#[source] StoreError),
    #[error("timed out waiting for the newest users and roles")]
    Timeout,
    #[error("failed to apply the transaction")]
    Txn(#[source] StoreError),
    #[error("the request has neither a token nor a client certificate")]
    Unauthenticated,
}

/// No token was issued.
#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error("authentication is disabled")]
    Disabled,
    #[error("wrong user name or password")]
    WrongCredentials,
}

/// Users or roles could not be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error("the permission's key range is empty")]
    EmptyRange,
    #[error("the role name is empty")]
    EmptyRoleName,
    #[error("the user name is empty")]
    EmptyUserName,
    #[error("the role does not have this permission")]
    PermissionNotGranted,
    #[error("the role already exists")]
    RoleExists,
    #[error("the role does not exist")]
    RoleNotFound,
    #[error("the user does not have this role")]
    RoleNotGranted,
    #[error("the root user and role are required while authentication is enabled")]
    RootRequired,
    #[error("the root user does not have the root role")]
    RootRoleNotGranted,
    #[error("the root user does not exist")]
    RootUserNotFound,
    #[error("the user already exists")]
    UserExists,
    #[error("the user does not exist")]
    UserNotFound,
}
