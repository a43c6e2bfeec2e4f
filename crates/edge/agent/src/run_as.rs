//! Runs an instance as the user that its manifest names.

use std::path::{Path, PathBuf};

use synod_spec::{App, Service};
use synod_sys::user::{self, SystemUser, UserCredentials};

use crate::start_check::InstanceStartError;

/// The user that a manifest names.
#[derive(Clone, Debug)]
pub(crate) struct ServiceUser {
    pub(crate) user: SystemUser,
}

/// Returns the service's `user`, unless that is a user of its image.
pub(crate) fn host_user(service: &Service) -> Option<&str> {
    service.user.as_deref().filter(|_| service.image().is_none())
}

/// Checks that this process can start every service of an app as its configured user.
///
/// # Errors
/// Fails with the problem and remedy for the first service that it cannot start.
pub async fn check_users(app: &App) -> Result<(), String> {
    // The node that starts a relocated service checks its user.
    for service in app.services.values().filter(|service| !service.is_relocated()) {
        let Some(name) = host_user(service) else { continue };
        ServiceUser::find(name)
            .await
            .map_err(|error| format!("service {}: {error}", service.name))?;
    }
    Ok(())
}

impl ServiceUser {
    /// Looks up the user and checks that this process can run programs as that user.
    pub(crate) async fn find(name: &str) -> Result<Self, InstanceStartError> {
        let owned_name = name.to_owned();
        let found = tokio::task::spawn_blocking(move || Self::find_blocking(&owned_name)).await;
        found.unwrap_or_else(|error| {
            Err(InstanceStartError::UserLookupFailed {
                name: name.to_owned(),
                source: error.into(),
            })
        })
    }

    /// The blocking form of [`ServiceUser::find`]. A directory service may take seconds.
    pub(crate) fn find_blocking(name: &str) -> Result<Self, InstanceStartError> {
        let found = SystemUser::find(name).map_err(|source| {
            let name = name.to_owned();
            InstanceStartError::UserLookupFailed { name, source }
        })?;
        let user = found.ok_or_else(|| InstanceStartError::UserUnknown(name.to_owned()))?;
        check_can_switch(&user, user::id())?;
        Ok(Self { user })
    }

    /// Returns the credentials to switch to, or `None` if this process already runs as the user.
    pub(crate) fn credentials(&self) -> Option<&UserCredentials> {
        Some(&self.user.credentials).filter(|credentials| credentials.user != user::id())
    }

    /// Removes the directories that the user cannot enter from a `PATH`. A shell skips them too.
    pub(crate) fn accessible_path(&self, path: &str) -> String {
        let is_accessible = |directory: &&str| {
            self.credentials()
                .is_none_or(|user| user.first_inaccessible(Path::new(directory)).is_none())
        };
        path.split(':').filter(is_accessible).collect::<Vec<_>>().join(":")
    }

    /// Checks that the user can enter `directory`. Unlike the kernel's error, this names the
    /// ancestor that denies access.
    pub(crate) fn check_access(&self, directory: &Path) -> Result<(), InstanceStartError> {
        let inaccessible_dir =
            self.credentials().and_then(|user| user.first_inaccessible(directory));
        inaccessible_dir.map_or(Ok(()), |inaccessible_dir| {
            Err(InstanceStartError::DirectoryAccessDenied {
                name: self.user.name.clone(),
                closed: inaccessible_dir,
                to: directory.to_owned(),
            })
        })
    }

    /// Checks that the user can enter and write to the `data` directory. An empty directory,
    /// whether new or left by a start without `user`, is first chowned to the user.
    pub(crate) fn prepare_data_dir(&self, directory: &Path) -> Result<(), InstanceStartError> {
        let Some(user) = self.credentials() else { return Ok(()) };
        let to_error =
            |source| InstanceStartError::DataUnavailable { dir: directory.to_owned(), source };
        if directory.read_dir().map_err(to_error)?.next().is_none() {
            std::os::unix::fs::chown(directory, Some(user.user), Some(user.group))
                .map_err(to_error)?;
        }
        self.check_access(directory.parent().unwrap_or(directory))?;
        if user.may_write(directory) {
            return Ok(());
        }
        let (name, dir) = (self.user.name.clone(), PathBuf::from(directory));
        Err(InstanceStartError::DataNotWritable { name, dir })
    }
}

/// Only root may start programs as another user.
fn check_can_switch(user: &SystemUser, current_uid: u32) -> Result<(), InstanceStartError> {
    if current_uid == 0 || current_uid == user.credentials.user {
        return Ok(());
    }
    Err(InstanceStartError::RootRequired(user.name.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_root_can_switch_user() {
        let root = SystemUser::find("root").unwrap().unwrap();
        let other = SystemUser::find("nobody").unwrap().unwrap();
        let other_uid = other.credentials.user;
        assert!(check_can_switch(&other, 0).is_ok() && check_can_switch(&other, other_uid).is_ok());
        let refused = check_can_switch(&root, other_uid).unwrap_err().to_string();
        assert!(refused.contains("run as root") && refused.contains("sudo synod up"), "{refused}");
    }
}
