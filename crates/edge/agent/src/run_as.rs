//! As whom an instance runs.

use std::path::{Path, PathBuf};

use synod_spec::App;
use synod_sys::user::{self, SystemUser, UserCredentials};

use crate::start_check::StartError;

/// The user that a manifest names.
#[derive(Clone, Debug)]
pub(crate) struct RunAs {
    pub(crate) user: SystemUser,
}

/// Makes sure that this process can start every service of an app as the user that it names.
///
/// # Errors
/// What is wrong with the first that it can't, and the remedy.
pub async fn check_users(app: &App) -> Result<(), String> {
    for service in app.services.values() {
        let Some(name) = &service.user else { continue };
        RunAs::find(name).await.map_err(|error| format!("service {}: {error}", service.name))?;
    }
    Ok(())
}

impl RunAs {
    /// Finds the user, and makes sure that this process can start programs in that name.
    pub(crate) async fn find(name: &str) -> Result<Self, StartError> {
        let asked = name.to_owned();
        let found = tokio::task::spawn_blocking(move || Self::find_blocking(&asked)).await;
        found.unwrap_or_else(|lost| {
            Err(StartError::UsersUnreadable { name: name.to_owned(), source: lost.into() })
        })
    }

    /// As [`RunAs::find`]. A directory service may take seconds.
    pub(crate) fn find_blocking(name: &str) -> Result<Self, StartError> {
        let found = SystemUser::find(name).map_err(|source| {
            let name = name.to_owned();
            StartError::UsersUnreadable { name, source }
        })?;
        let user = found.ok_or_else(|| StartError::UserUnknown(name.to_owned()))?;
        check_right(&user, user::id())?;
        Ok(Self { user })
    }

    /// What its processes may do; `None` when that is what this one may.
    pub(crate) fn credentials(&self) -> Option<&UserCredentials> {
        Some(&self.user.credentials).filter(|credentials| credentials.user != user::id())
    }

    /// Those directories of a `PATH` that the user may enter: the others are passed over, as a shell does.
    pub(crate) fn open_path(&self, path: &str) -> String {
        let is_open = |directory: &&str| {
            self.credentials()
                .is_none_or(|user| user.first_inaccessible(Path::new(directory)).is_none())
        };
        path.split(':').filter(is_open).collect::<Vec<_>>().join(":")
    }

    /// Makes sure that the user may enter a directory. The kernel's own refusal would not say which one on the
    /// way there is closed.
    pub(crate) fn check_way(&self, directory: &Path) -> Result<(), StartError> {
        let closed = self.credentials().and_then(|user| user.first_inaccessible(directory));
        closed.map_or(Ok(()), |closed| {
            Err(StartError::Closed {
                name: self.user.name.clone(),
                closed,
                to: directory.to_owned(),
            })
        })
    }

    /// Makes sure that the user may enter and change the directory of `data`. One that is new, or still
    /// empty as after a start without `user`, is given to the user.
    pub(crate) fn take_data(&self, directory: &Path) -> Result<(), StartError> {
        let Some(user) = self.credentials() else { return Ok(()) };
        let refused = |source| StartError::DataRefused { dir: directory.to_owned(), source };
        if directory.read_dir().map_err(refused)?.next().is_none() {
            std::os::unix::fs::chown(directory, Some(user.user), Some(user.group))
                .map_err(refused)?;
        }
        self.check_way(directory.parent().unwrap_or(directory))?;
        if user.may_write(directory) {
            return Ok(());
        }
        let (name, dir) = (self.user.name.clone(), PathBuf::from(directory));
        Err(StartError::DataOfAnother { name, dir })
    }
}

/// Only root may start programs in the name of another.
fn check_right(user: &SystemUser, own: u32) -> Result<(), StartError> {
    if own == 0 || own == user.credentials.user {
        return Ok(());
    }
    Err(StartError::UserRefused(user.name.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_root_runs_services_as_somebody_else() {
        let root = SystemUser::find("root").unwrap().unwrap();
        let other = SystemUser::find("nobody").unwrap().unwrap();
        let own = other.credentials.user;
        assert!(check_right(&other, 0).is_ok() && check_right(&other, own).is_ok());
        let refused = check_right(&root, own).unwrap_err().to_string();
        assert!(refused.contains("run as root") && refused.contains("sudo synod up"), "{refused}");
    }
}
