//! Changes the mounts of the calling thread's namespace, which must be private.

use std::ffi::{CString, OsString};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rustix::io::Errno;
use rustix::mount::{self, MountFlags};
use synod_sys::user_namespace;

use crate::cannot;

/// The flags that a user namespace may not clear on the host's mounts.
const RESTRICTIONS: [(MountFlags, &str); 4] = [
    (MountFlags::NODEV, "nodev"),
    (MountFlags::NOEXEC, "noexec"),
    (MountFlags::NOSUID, "nosuid"),
    (MountFlags::RDONLY, "ro"),
];

pub(crate) fn mount_tmpfs(target: &Path) -> io::Result<()> {
    fs::create_dir_all(target)?;
    mount::mount("synod", target, "tmpfs", MountFlags::empty(), c"mode=700,size=64m")
        .map_err(cannot(format!("mount a tmpfs on {}", target.display())))
}

/// Mounts `layers`, which are relative to the working directory and start with the topmost, below
/// a new writable layer in `directory`.
pub(crate) fn mount_overlay(layers: &[String], directory: &Path, target: &Path) -> io::Result<()> {
    for name in ["empty", "upper", "work"] {
        fs::create_dir_all(directory.join(name))?;
    }
    // Other users of the host may not reach the setuid files that a container can create.
    fs::set_permissions(directory, Permissions::from_mode(0o700))?;
    fs::set_permissions(directory.join("upper"), Permissions::from_mode(0o755))?;
    // This path is short and needs no escaping.
    let opened = File::open(directory)?;
    let own = format!("/proc/self/fd/{}", opened.as_raw_fd());
    let lower = if layers.is_empty() { format!("{own}/empty") } else { layers.join(":") };
    let xattr = if user_namespace::is_inside() { ",userxattr" } else { "" };
    // Without `volatile`, the unmount syncs the whole file system for a layer that is then deleted.
    let options = format!(
        "volatile,index=off{xattr},upperdir={own}/upper,workdir={own}/work,lowerdir={lower}"
    );
    let options = CString::new(options)?;
    mount::mount("overlay", target, "overlay", MountFlags::NODEV, &*options).map_err(|error| {
        io::Error::other(format!(
            "cannot mount an overlay: {error}; containers need Linux 5.11 with overlayfs, and a \
             data directory on a local file system such as ext4, XFS or Btrfs"
        ))
    })
}

/// Makes the mounts at and below the canonical path `root` read-only.
pub(crate) fn make_read_only(root: &Path) -> io::Result<()> {
    let table = fs::read("/proc/thread-self/mountinfo")?;
    for path in mount_points(&table).filter(|path| path.starts_with(root)) {
        let flags = MountFlags::BIND | MountFlags::RDONLY;
        let remount = |kept| mount::mount_remount(&path, flags | kept, "");
        match remount(restrictions(&path).unwrap_or(MountFlags::NODEV | MountFlags::NOSUID)) {
            // The mount is covered by another or inaccessible, so the container cannot reach it.
            Err(Errno::ACCESS | Errno::INVAL | Errno::NOENT) => {}
            result => result.map_err(cannot(format!("make {} read-only", path.display())))?,
        }
    }
    Ok(())
}

/// Returns the options for a bind mount that adds `flags` to the restrictions of `source`.
pub(crate) fn bind_options(source: &Path, flags: MountFlags) -> io::Result<String> {
    let kept = restrictions(source).map_err(cannot(format!("mount {}", source.display())))?;
    let set = RESTRICTIONS.iter().filter(|(flag, _)| (flags | kept).contains(*flag));
    let names = Vec::from_iter(set.map(|(_, name)| *name));
    Ok(if names.is_empty() { "rw".to_owned() } else { names.join(",") })
}

fn restrictions(path: &Path) -> io::Result<MountFlags> {
    // `statvfs` and `mount` use the same bits for these flags.
    let bits = rustix::fs::statvfs(path)?.f_flag.bits();
    let flags = RESTRICTIONS.iter().map(|(flag, _)| *flag);
    Ok(flags.filter(|flag| bits & u64::from(flag.bits()) != 0).collect())
}

fn mount_points(table: &[u8]) -> impl Iterator<Item = PathBuf> {
    let lines = table.split(|byte| *byte == b'\n');
    lines.filter_map(|line| line.split(|byte| *byte == b' ').nth(4)).map(|field| {
        // A backslash starts three octal digits.
        let mut parts = field.split(|byte| *byte == b'\\');
        let mut path = parts.next().unwrap_or_default().to_vec();
        for (digits, rest) in parts.filter_map(|part| part.split_at_checked(3)) {
            path.push(digits.iter().fold(0, |byte, digit| (byte << 3) | (digit & 7)));
            path.extend(rest);
        }
        OsString::from_vec(path).into()
    })
}
