//! Managing users.

use bytes::Bytes;

use crate::change::AuthChange;
use crate::control::{AccessControl, Permit};
use crate::error::{AccessError, AdminError};
use crate::record::{UserOptions, UserRecord};
use crate::state::{AuthState, ROOT, user_key};

impl AccessControl {
    /// Adds a user. A user without a password can only authenticate with a certificate.
    pub async fn add_user(
        &self,
        permit: &Permit,
        name: &str,
        password: Option<String>,
    ) -> Result<(), AdminError> {
        if name.is_empty() {
            return Err(AdminError::EmptyUserName);
        }
        let options = Some(UserOptions { no_password: password.is_none() });
        let password = match password {
            Some(password) => self.passwords.hash(password).await?,
            None => Bytes::new(),
        };
        let user =
            UserRecord { name: name.to_owned().into(), password, roles: Vec::new(), options };
        self.apply_change(permit, &|state| match state.users.contains_key(name) {
            true => Err(AdminError::UserExists),
            false => Ok(Some(AuthChange::default().put(user_key(name), &user))),
        })
        .await
    }

    pub async fn user_names(&self) -> Result<Vec<String>, AccessError> {
        Ok(self.cache.newest().await?.users.keys().cloned().collect())
    }

    pub async fn user_roles(&self, name: &str) -> Result<Vec<String>, AdminError> {
        let state = self.cache.newest().await?;
        Ok(find_user(&state, name)?.roles.clone())
    }

    pub async fn delete_user(&self, permit: &Permit, name: &str) -> Result<(), AdminError> {
        self.apply_change(permit, &|state| {
            if state.is_enabled && name == ROOT {
                return Err(AdminError::RootRequired);
            }
            find_user(state, name)?;
            Ok(Some(AuthChange::default().delete(user_key(name)).revoking()))
        })
        .await
    }

    /// Changes a user's password, which invalidates the user's tokens.
    pub async fn change_password(
        &self,
        permit: &Permit,
        name: &str,
        password: String,
    ) -> Result<(), AdminError> {
        let password = self.passwords.hash(password).await?;
        self.apply_change(permit, &|state| {
            let user = UserRecord { password: password.clone(), ..find_user(state, name)?.clone() };
            Ok(Some(AuthChange::default().put(user_key(name), &user).revoking()))
        })
        .await
    }

    pub async fn grant_role(
        &self,
        permit: &Permit,
        name: &str,
        role: &str,
    ) -> Result<(), AdminError> {
        self.apply_change(permit, &|state| {
            let mut user = find_user(state, name)?.clone();
            // The root role is built in, and needs no record.
            if role != ROOT && !state.roles.contains_key(role) {
                return Err(AdminError::RoleNotFound);
            }
            let Err(index) = user.roles.binary_search_by_key(&role, String::as_str) else {
                return Ok(None);
            };
            user.roles.insert(index, role.to_owned());
            Ok(Some(AuthChange::default().put(user_key(name), &user)))
        })
        .await
    }

    pub async fn revoke_role(
        &self,
        permit: &Permit,
        name: &str,
        role: &str,
    ) -> Result<(), AdminError> {
        self.apply_change(permit, &|state| {
            if state.is_enabled && name == ROOT && role == ROOT {
                return Err(AdminError::RootRequired);
            }
            let mut user = find_user(state, name)?.clone();
            let index = user.roles.binary_search_by_key(&role, String::as_str);
            user.roles.remove(index.map_err(|_| AdminError::RoleNotGranted)?);
            Ok(Some(AuthChange::default().put(user_key(name), &user).revoking()))
        })
        .await
    }
}

fn find_user<'a>(state: &'a AuthState, name: &str) -> Result<&'a UserRecord, AdminError> {
    state.users.get(name).map(|grants| &grants.user).ok_or(AdminError::UserNotFound)
}
