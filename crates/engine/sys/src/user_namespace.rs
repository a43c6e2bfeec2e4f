//! A user namespace in which an ordinary user is root and owns their subordinate ids.
//!
//! The mapping is always the same, so files keep their owners from one namespace to the next: id 0
//! is the user, and the ids from 1 are the user's ranges in `/etc/subuid` and `/etc/subgid`.

use std::ffi::CStr;
use std::io::{self, Write};
use std::mem::MaybeUninit;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::{env, fs, ptr};

use rustix::process::getegid;
use rustix::thread::UnshareFlags;

use crate::namespace::unshare;
use crate::user;

/// The settings in `/proc/sys` that deny user namespaces: name, denying value, and remedy.
const RESTRICTIONS: [(&str, &str, &str); 3] = [
    (
        "user/max_user_namespaces",
        "0",
        "they are disabled; run `sudo sysctl user.max_user_namespaces=15000`",
    ),
    (
        "kernel/unprivileged_userns_clone",
        "0",
        "they are reserved for root; run `sudo sysctl kernel.unprivileged_userns_clone=1`",
    ),
    (
        "kernel/apparmor_restrict_unprivileged_userns",
        "1",
        "AppArmor restricts them; give synod an AppArmor profile with the rule `userns,`, or run \
         `sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0`",
    ),
];

/// The reason why this user cannot have the namespace. Each message includes the remedy.
#[derive(Debug, thiserror::Error)]
pub enum UserNamespaceError {
    #[error("cannot set up the user namespace that containers need ({cause}): {remedy}")]
    Denied { cause: String, remedy: &'static str },
    #[error(
        "containers of an ordinary user need `{0}`, which is not installed; install the package \
         uidmap (Debian, Ubuntu) or shadow-utils (Fedora)"
    )]
    MissingProgram(&'static str),
    #[error(
        "containers need subordinate ids, and {file} has none for user {user}; run `sudo usermod \
         --add-subuids {free} --add-subgids {free} {user}`"
    )]
    NoSubordinateIds { file: &'static str, user: String, free: String },
}

impl From<UserNamespaceError> for io::Error {
    fn from(error: UserNamespaceError) -> Self {
        Self::other(error)
    }
}

/// Makes this process, which must have one thread, root of a new user namespace with its own mount
/// namespace. Does nothing if it is already root.
///
/// # Errors
/// After an error, the process may be in a namespace that it can neither use nor leave.
pub fn enter() -> Result<(), UserNamespaceError> {
    if user::id() == 0 {
        return Ok(());
    }
    // The setuid programs work only outside the namespace, so they start first and wait.
    let mut writers = id_maps()?.map(|map| map.spawn_writer());
    let mut result = unshare(UnshareFlags::NEWUSER);
    for mut input in writers.iter_mut().flatten().filter_map(|writer| writer.stdin.take()) {
        result = result.and_then(|()| input.write_all(b"\n"));
    }
    for writer in writers {
        result = result.and(writer.and_then(wait_for_writer));
    }
    // AppArmor allows the namespace but denies its capabilities, which only shows on first use.
    result.and_then(|()| unshare(UnshareFlags::NEWNS)).map_err(|error| UserNamespaceError::Denied {
        cause: error.to_string(),
        remedy: remedy(|name| fs::read_to_string(format!("/proc/sys/{name}")).ok()),
    })
}

/// Checks that the programs and ids for [`enter`] exist. The kernel may still deny it.
///
/// # Errors
/// Names what is missing.
pub fn check() -> Result<(), UserNamespaceError> {
    if user::id() == 0 { Ok(()) } else { id_maps().map(drop) }
}

/// Returns whether this process is in a user namespace other than the machine's initial one.
/// Overlay mounts then need the option `userxattr`.
#[must_use]
pub fn is_inside() -> bool {
    fs::read_to_string("/proc/self/uid_map")
        .is_ok_and(|map| !map.split_whitespace().eq(["0", "0", "4294967295"]))
}

struct IdMap {
    program: PathBuf,
    /// The first id inside, the first id outside, and the count.
    ranges: Vec<[u64; 3]>,
}

impl IdMap {
    fn load(
        program: &'static str,
        file: &'static str,
        own_id: u32,
    ) -> Result<Self, UserNamespaceError> {
        let program = find_program(program).ok_or(UserNamespaceError::MissingProgram(program))?;
        let text = fs::read_to_string(file).unwrap_or_default();
        let number = user::id().to_string();
        let user = user_name().unwrap_or_else(|| number.clone());
        let ranges = map_ranges(&text, [&user, &number], own_id);
        if ranges.len() == 1 {
            let free = free_range(&text);
            return Err(UserNamespaceError::NoSubordinateIds { file, user, free });
        }
        Ok(Self { program, ranges })
    }

    /// Starts a process that writes this process's map once it reads a line.
    fn spawn_writer(&self) -> io::Result<Child> {
        Command::new("/bin/sh")
            .args(["-c", r#"read -r line && exec "$@""#, "sh"])
            .arg(&self.program)
            .arg(std::process::id().to_string())
            .args(self.ranges.iter().flatten().map(u64::to_string))
            .env_clear()
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
    }
}

fn id_maps() -> Result<[IdMap; 2], UserNamespaceError> {
    Ok([
        IdMap::load("newuidmap", "/etc/subuid", user::id())?,
        IdMap::load("newgidmap", "/etc/subgid", getegid().as_raw())?,
    ])
}

fn wait_for_writer(writer: Child) -> io::Result<()> {
    let output = writer.wait_with_output()?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}

fn remedy(read_setting: impl Fn(&str) -> Option<String>) -> &'static str {
    let restriction = RESTRICTIONS
        .iter()
        .find(|(name, denying, _)| read_setting(name).is_some_and(|text| text.trim() == *denying));
    restriction.map_or(
        "a surrounding container, seccomp filter or `NoNewPrivileges` setting may deny it; run \
         Synod outside of it, or as root",
        |(_, _, remedy)| remedy,
    )
}

/// Parses the lines of subuid(5) into owner, first id and count.
fn parse_ranges(text: &str) -> impl Iterator<Item = (&str, u64, u64)> {
    text.lines().filter_map(|line| {
        let (owner, range) = line.trim().split_once(':')?;
        let (first, count) = range.split_once(':')?;
        Some((owner, first.parse::<u32>().ok()?.into(), count.parse::<u32>().ok()?.into()))
    })
}

fn map_ranges(text: &str, owners: [&str; 2], own_id: u32) -> Vec<[u64; 3]> {
    let mut ranges = vec![[0, own_id.into(), 1]];
    let mut next = 1;
    for (owner, first, count) in parse_ranges(text) {
        // The kernel rejects a map whose ranges overlap.
        let overlaps = |&[_, start, len]: &[u64; 3]| first < start + len && start < first + count;
        if owners.contains(&owner) && count > 0 && !ranges.iter().any(overlaps) {
            ranges.push([next, first, count]);
            next += count;
        }
    }
    ranges
}

/// Suggests a range that no other user has.
fn free_range(text: &str) -> String {
    let first = parse_ranges(text).map(|(_, first, count)| first + count).fold(100_000, u64::max);
    format!("{first}-{}", first + 65535)
}

/// Also searches the usual places, because a shim has no `PATH`.
fn find_program(name: &str) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH").unwrap_or_default())
        .filter(|directory| directory.is_absolute())
        .chain(["/usr/bin", "/bin", "/run/wrappers/bin"].map(PathBuf::from))
        .map(|directory| directory.join(name))
        .find(|path| path.is_file())
}

fn user_name() -> Option<String> {
    let mut buffer = vec![0; 16384];
    let mut entry = MaybeUninit::<libc::passwd>::uninit();
    let mut found = ptr::null_mut();
    // SAFETY: all pointers are to live locals, and the length is the buffer's. `found` is null or
    // points to the initialized entry, whose name is a C string in `buffer`.
    unsafe {
        let (start, len) = (buffer.as_mut_ptr(), buffer.len());
        libc::getpwuid_r(user::id(), entry.as_mut_ptr(), start, len, &raw mut found);
        Some(CStr::from_ptr(found.as_ref()?.pw_name).to_string_lossy().into_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_own_id_and_then_subordinate_ranges() {
        let text = "web:100000:65536\nshop:165536:1000\n# note\n1000:165536:1000\n1000:300000:5\n";
        let expected = [[0, 1000, 1], [1, 165_536, 1000], [1001, 300_000, 5]];
        assert_eq!(map_ranges(text, ["shop", "1000"], 1000), expected);
        assert_eq!(map_ranges(text, ["other", "7"], 7), [[0, 7, 1]]);
        assert_eq!(free_range(text), "300005-365540");
        assert_eq!(free_range(""), "100000-165535");
    }

    #[test]
    fn remedy_names_the_denying_setting() {
        assert!(remedy(|_| Some("1\n".into())).contains("AppArmor"));
        assert!(remedy(|_| Some("0\n".into())).contains("max_user_namespaces"));
        assert!(remedy(|_| None).contains("seccomp"));
    }
}
