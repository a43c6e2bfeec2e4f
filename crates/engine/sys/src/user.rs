//! User lookup and directory permission checks.

use std::ffi::{CStr, CString, OsStr};
use std::io;
use std::mem::MaybeUninit;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::ptr;

/// The maximum buffer size for a passwd entry.
const ENTRY_BYTES_MAX: usize = 1 << 20;
/// The kernel's limit on supplementary groups.
const GROUPS_MAX: usize = 65536;

/// Returns the effective user id.
#[must_use]
pub fn id() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// The user and group ids of a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserCredentials {
    /// The user id.
    pub user: u32,
    /// The primary group id.
    pub group: u32,
    /// All group ids, including the supplementary ones.
    pub groups: Vec<u32>,
}

/// A user of this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SystemUser {
    pub name: String,
    pub credentials: UserCredentials,
    /// The home directory, which need not exist.
    pub home: PathBuf,
    /// The login shell.
    pub shell: PathBuf,
}

impl SystemUser {
    /// Looks up a user by name.
    ///
    /// # Errors
    /// Fails if the user database cannot be read.
    pub fn find(name: &str) -> io::Result<Option<Self>> {
        let Ok(c_name) = CString::new(name) else { return Ok(None) };
        let mut buffer = vec![0; 4096];
        let mut entry = MaybeUninit::<libc::passwd>::uninit();
        let mut found = ptr::null_mut();
        loop {
            // SAFETY: all pointers are to live locals, and the length is the buffer's.
            let error = unsafe {
                libc::getpwnam_r(
                    c_name.as_ptr(),
                    entry.as_mut_ptr(),
                    buffer.as_mut_ptr(),
                    buffer.len(),
                    &raw mut found,
                )
            };
            match error {
                0 if found.is_null() => return Ok(None),
                0 => break,
                libc::EINTR => {}
                libc::ERANGE if buffer.len() < ENTRY_BYTES_MAX => {
                    buffer.resize(buffer.len() * 2, 0)
                }
                // Some systems report an unknown name with these errors.
                libc::ENOENT | libc::ESRCH => return Ok(None),
                error => return Err(io::Error::from_raw_os_error(error)),
            }
        }
        // SAFETY: the call above initialized the entry. Its strings point into `buffer`, which is
        // still alive.
        let (user, group, home, shell) = unsafe {
            let entry = entry.assume_init();
            (
                entry.pw_uid,
                entry.pw_gid,
                path_from_c_str(entry.pw_dir),
                path_from_c_str(entry.pw_shell),
            )
        };
        let credentials = UserCredentials { user, group, groups: groups(&c_name, group)? };
        Ok(Some(Self { name: name.to_owned(), credentials, home, shell }))
    }
}

impl UserCredentials {
    /// Returns the outermost ancestor of `path`, or `path` itself, whose permission bits keep the
    /// user from entering it.
    #[must_use]
    pub fn first_inaccessible(&self, path: &Path) -> Option<PathBuf> {
        let mut ancestors: Vec<&Path> = path.ancestors().collect();
        ancestors.reverse();
        ancestors
            .into_iter()
            .find(|directory| !self.has_permission(directory, 0o1))
            .map(Path::to_owned)
    }

    /// Returns whether the permission bits let the user modify the directory.
    #[must_use]
    pub fn may_write(&self, directory: &Path) -> bool {
        self.has_permission(directory, 0o3)
    }

    /// Checks the permission bits. If the directory has an ACL or cannot be inspected, returns
    /// `true` and leaves the decision to the kernel.
    fn has_permission(&self, directory: &Path, bits: u32) -> bool {
        let Ok(metadata) = directory.metadata() else { return true };
        let in_group = metadata.gid() == self.group || self.groups.contains(&metadata.gid());
        let shift = if metadata.uid() == self.user {
            6
        } else if in_group {
            3
        } else {
            0
        };
        self.user == 0 || metadata.mode() >> shift & bits == bits || has_acl(directory)
    }
}

fn has_acl(path: &Path) -> bool {
    let mut none: [u8; 0] = [];
    ["system.posix_acl_access", "system.nfs4_acl"]
        .iter()
        .any(|name| rustix::fs::getxattr(path, *name, &mut none).is_ok_and(|size| size > 0))
}

/// # Safety
/// `text` must be null or end with a zero byte.
unsafe fn path_from_c_str(text: *const libc::c_char) -> PathBuf {
    if text.is_null() {
        return PathBuf::new();
    }
    // SAFETY: guaranteed by the caller.
    let text = unsafe { CStr::from_ptr(text) };
    OsStr::from_bytes(text.to_bytes()).into()
}

fn groups(name: &CStr, group: u32) -> io::Result<Vec<u32>> {
    let mut groups: Vec<u32> = vec![0; 64];
    loop {
        let mut count =
            libc::c_int::try_from(groups.len()).expect("the length is at most GROUPS_MAX");
        // SAFETY: `count` is the length of `groups`, whose elements have the size of a group id.
        let result = unsafe {
            libc::getgrouplist(name.as_ptr(), group, groups.as_mut_ptr().cast(), &raw mut count)
        };
        if result >= 0 {
            groups.truncate(usize::try_from(count).unwrap_or_default());
            return Ok(groups);
        }
        if groups.len() >= GROUPS_MAX {
            return Err(io::Error::other("the user is in more groups than the system allows"));
        }
        groups.resize(groups.len() * 2, 0);
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn finds_user_with_home_and_groups() {
        let root = SystemUser::find("root").unwrap().unwrap();
        assert_eq!((root.credentials.user, root.credentials.group), (0, 0));
        assert!(root.home.is_absolute() && root.credentials.groups.contains(&0));
        for name in ["no-such-user-here", "", "ro\0ot"] {
            assert_eq!(SystemUser::find(name).unwrap(), None, "{name:?}");
        }
    }

    #[test]
    fn finds_inaccessible_ancestor() {
        let dir = tempfile::tempdir().unwrap();
        let closed = dir.path().join("closed");
        let inner = closed.join("inner");
        fs::create_dir_all(&inner).unwrap();
        let set = |path: &Path, mode| fs::set_permissions(path, Permissions::from_mode(mode));
        set(dir.path(), 0o755).unwrap();
        let owner = dir.path().metadata().unwrap();
        let credentials = |user, group| UserCredentials { user, group, groups: vec![group] };
        let other_user = credentials(owner.uid() + 1, owner.gid() + 1);
        let group_member = credentials(owner.uid() + 1, owner.gid());
        for (mode, user, is_denied) in [
            (0o700, &other_user, true),
            (0o750, &other_user, true),
            (0o750, &group_member, false),
            (0o701, &other_user, false),
            (0o701, &group_member, true),
            (0o700, &credentials(0, 0), false),
        ] {
            set(&closed, mode).unwrap();
            let expected = is_denied.then(|| closed.clone());
            assert_eq!(user.first_inaccessible(&inner), expected, "{mode:o} {user:?}");
        }
        set(&closed, 0o775).unwrap();
        assert!(group_member.may_write(&closed) && !other_user.may_write(&closed));
    }
}
