//! Managing users.

use bytes::Bytes;

use crate::change::Change;
use crate::control::{AccessControl, Permit};
use crate::error::{AccessError, AdminError};
use crate::record::{User, UserOptions};
use crate::state::{ROOT, State, user_key};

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
        let user = User { name: name.to_owned().into(), password, roles: Vec::new(), options };
        self.change(permit, &|state| match state.users.contains_key(name) {
            true => Err(AdminError::UserExists),
            false => Ok(Some(Change::default().put(user_key(name), &user))),
        })
        .await
    }

    pub async fn user_names(&self) -> Result<Vec<String>, AccessError> {
        Ok(self.cache.newest().await?.users.keys().cloned().collect())
    }

    pub async fn user_roles(&self, name: &str) -> Result<Vec<String>, AdminError> {
        let state = self.cache.newest().await?;
        Ok(find(&state, name)?.roles.clone())
    }

    pub async fn delete_user(&self, permit: &Permit, name: &str) -> Result<(), AdminError> {
        self.change(permit, &|state| {
            if state.is_enabled && name == ROOT {
                return Err(AdminError::RootRequired);
            }
            find(state, name)?;
            Ok(Some(Change::default().delete(user_key(name)).withdrawing()))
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
        self.change(permit, &|state| {
            let user = User { password: password.clone(), ..find(state, name)?.clone() };
            Ok(Some(Change::default().put(user_key(name), &user).withdrawing()))
        })
        .await
    }

    pub async fn grant_role(
        &self,
        permit: &Permit,
        name: &str,
        role: &str,
    ) -> Result<(), AdminError> {
        self.change(permit, &|state| {
            let mut user = find(state, name)?.clone();
            // The role root needs no record: it may do everything.
            if role != ROOT && !state.roles.contains_key(role) {
                return Err(AdminError::RoleNotFound);
            }
            let Err(place) = user.roles.binary_search_by_key(&role, String::as_str) else {
                return Ok(None);
            };
            user.roles.insert(place, role.to_owned());
            Ok(Some(Change::default().put(user_key(name), &user)))
        })
        .await
    }

    pub async fn revoke_role(
        &self,
        permit: &Permit,
        name: &str,
        role: &str,
    ) -> Result<(), AdminError> {
        self.change(permit, &|state| {
            if state.is_enabled && name == ROOT && role == ROOT {
                return Err(AdminError::RootRequired);
            }
            let mut user = find(state, name)?.clone();
            let place = user.roles.binary_search_by_key(&role, String::as_str);
            user.roles.remove(place.map_err(|_| AdminError::RoleNotGranted)?);
            Ok(Some(Change::default().put(user_key(name), &user).withdrawing()))
        })
        .await
    }
}

fn find<'a>(state: &'a State, name: &str) -> Result<&'a User, AdminError> {
    state.users.get(name).map(|grants| &grants.user).ok_or(AdminError::UserNotFound)
}
