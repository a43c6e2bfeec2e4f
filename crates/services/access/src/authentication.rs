//! Enabling and disabling authentication, and logging in.

use synod_crypto::{Sha256Digest, random};

use crate::change::AuthChange;
use crate::control::{AccessControl, Permit};
use crate::error::{AccessError, AdminError, LoginError};
use crate::state::{AuthState, ROOT, key};
use crate::token;

#[derive(Clone, Copy, Debug)]
pub struct AuthStatus {
    pub is_enabled: bool,
    /// The number of changes to users, roles and `is_enabled`.
    pub change_count: u64,
}

impl AccessControl {
    /// Enables authentication. The root user must exist and have the root role.
    pub async fn enable(&self, permit: &Permit) -> Result<(), AdminError> {
        let signing_key: Sha256Digest = random().map_err(|_| AccessError::Crypto)?;
        self.apply_change(permit, &|state| {
            if state.is_enabled {
                return Ok(None);
            }
            let root = state.users.get(ROOT).ok_or(AdminError::RootUserNotFound)?;
            if !root.user.roles.iter().any(|role| role == ROOT) {
                return Err(AdminError::RootRoleNotGranted);
            }
            let change = AuthChange::default().put_bytes(key::ENABLED, "");
            Ok(Some(change.put_bytes(key::SIGNING_KEY, signing_key.to_vec()).revoking()))
        })
        .await
    }

    /// Disables authentication, after which every request is permitted.
    pub async fn disable(&self, permit: &Permit) -> Result<(), AdminError> {
        let disable = || AuthChange::default().delete(key::ENABLED);
        self.apply_change(permit, &|state| Ok(state.is_enabled.then(disable))).await
    }

    pub async fn status(&self) -> Result<AuthStatus, AccessError> {
        let state = self.cache.newest().await?;
        Ok(AuthStatus { is_enabled: state.is_enabled, change_count: state.change_count })
    }

    /// Checks a user's password and returns a token that every member accepts.
    pub async fn log_in(&self, name: &str, password: &str) -> Result<String, LoginError> {
        let cached = self.cache.state();
        match self.issue_token(&cached, name, password).await {
            // The cache may not have the latest change yet.
            Err(error) => match self.cache.newest().await? {
                newest if newest.last_change == cached.last_change => Err(error),
                newest => self.issue_token(&newest, name, password).await,
            },
            token => token,
        }
    }

    async fn issue_token(
        &self,
        state: &AuthState,
        name: &str,
        password: &str,
    ) -> Result<String, LoginError> {
        if !state.is_enabled {
            return Err(LoginError::Disabled);
        }
        let grants = state.users.get(name).ok_or(LoginError::WrongCredentials)?;
        match self.passwords.verify(name, &grants.user.password, password).await? {
            true => Ok(token::issue(name, &grants.token_key, self.tokens.ttl)),
            false => Err(LoginError::WrongCredentials),
        }
    }
}
