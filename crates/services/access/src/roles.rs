//! Managing roles and their permissions.

use synod_store::KeyRange;

use crate::change::AuthChange;
use crate::control::{AccessControl, Permit};
use crate::error::{AccessError, AdminError};
use crate::record::{Permission, RoleRecord};
use crate::state::{AuthState, ROOT, role_key, user_key};

/// The maximum number of users from which one transaction revokes a deleted role.
const USERS_PER_TXN: usize = 100;

impl AccessControl {
    pub async fn add_role(&self, permit: &Permit, name: &str) -> Result<(), AdminError> {
        if name.is_empty() {
            return Err(AdminError::EmptyRoleName);
        }
        let role = RoleRecord { name: name.to_owned().into(), permissions: Vec::new() };
        self.apply_change(permit, &|state| match state.roles.contains_key(name) {
            true => Err(AdminError::RoleExists),
            false => Ok(Some(AuthChange::default().put(role_key(name), &role))),
        })
        .await
    }

    pub async fn role_names(&self) -> Result<Vec<String>, AccessError> {
        Ok(self.cache.newest().await?.roles.keys().cloned().collect())
    }

    pub async fn role_permissions(&self, name: &str) -> Result<Vec<Permission>, AdminError> {
        let state = self.cache.newest().await?;
        Ok(find_role(&state, name)?.permissions.clone())
    }

    /// Revokes a role from its users and deletes it, so that they do not inherit a new role of that name.
    pub async fn delete_role(&self, permit: &Permit, name: &str) -> Result<(), AdminError> {
        loop {
            self.apply_change(permit, &|state| {
                if state.is_enabled && name == ROOT {
                    return Err(AdminError::RootRequired);
                }
                find_role(state, name)?;
                Ok(Some(deletion_step(state, name)))
            })
            .await?;
            if !self.cache.state().roles.contains_key(name) {
                return Ok(());
            }
        }
    }

    /// Adds a permission to a role, or replaces the one for the same range.
    pub async fn grant_permission(
        &self,
        permit: &Permit,
        name: &str,
        permission: Permission,
    ) -> Result<(), AdminError> {
        if matches!(permission.range(), KeyRange::Span(start, end) if start >= end) {
            return Err(AdminError::EmptyRange);
        }
        self.apply_change(permit, &|state| {
            let mut role = find_role(state, name)?.clone();
            let change = AuthChange::default();
            let change = match search_permission(&role, &permission.key, &permission.range_end) {
                Ok(index) if role.permissions[index] == permission => return Ok(None),
                // The new permission may be narrower than the old one.
                Ok(index) => {
                    role.permissions[index] = permission.clone();
                    change.revoking()
                }
                Err(index) => {
                    role.permissions.insert(index, permission.clone());
                    change
                }
            };
            Ok(Some(change.put(role_key(name), &role)))
        })
        .await
    }

    /// Removes the role's [`Permission`] with exactly this key and range end.
    pub async fn revoke_permission(
        &self,
        permit: &Permit,
        name: &str,
        key: &[u8],
        range_end: &[u8],
    ) -> Result<(), AdminError> {
        self.apply_change(permit, &|state| {
            let mut role = find_role(state, name)?.clone();
            let index = search_permission(&role, key, range_end);
            role.permissions.remove(index.map_err(|_| AdminError::PermissionNotGranted)?);
            Ok(Some(AuthChange::default().put(role_key(name), &role).revoking()))
        })
        .await
    }
}

/// Revokes a role from one batch of users, and deletes it with the last batch.
fn deletion_step(state: &AuthState, role: &str) -> AuthChange {
    let mut users =
        state.users.iter().filter(|(_, grants)| grants.user.roles.iter().any(|r| r == role));
    let mut change = AuthChange::default().revoking();
    for (name, grants) in users.by_ref().take(USERS_PER_TXN) {
        let mut user = grants.user.clone();
        user.roles.retain(|other| other != role);
        change = change.put(user_key(name), &user);
    }
    match users.next() {
        None => change.delete(role_key(role)),
        Some(_) => change,
    }
}

fn find_role<'a>(state: &'a AuthState, name: &str) -> Result<&'a RoleRecord, AdminError> {
    state.roles.get(name).ok_or(AdminError::RoleNotFound)
}

/// Binary-searches the role's permissions for this range.
fn search_permission(role: &RoleRecord, key: &[u8], end: &[u8]) -> Result<usize, usize> {
    role.permissions
        .binary_search_by_key(&(key, end), |other| (&other.key[..], &other.range_end[..]))
}
