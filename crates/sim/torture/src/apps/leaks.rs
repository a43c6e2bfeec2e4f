//! Finds the processes, namespaces, mounts and cgroups that remain after all apps are down.

use std::fs;
use std::path::{Path, PathBuf};

use super::processes;
use super::rules::RuleViolation;

/// Holds the round in cgroups of its own, so that all groups below them are Synod's.
pub(super) struct LeakDetector {
    cgroups: Vec<PathBuf>,
    mounts: String,
}

impl LeakDetector {
    pub(super) fn start() -> anyhow::Result<Self> {
        let name =
            format!("torture-{}", fs::read_to_string("/proc/sys/kernel/random/uuid")?.trim());
        let root = Path::new("/sys/fs/cgroup");
        let mut detector = Self { cgroups: Vec::new(), mounts: mounts() };
        for line in fs::read_to_string("/proc/self/cgroup")?.lines() {
            let (hierarchy, own) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
                [_, "", own] if root.join("unified").exists() => ("unified", own),
                [_, hierarchy @ ("" | "freezer" | "memory" | "pids"), own] => (hierarchy, own),
                _ => continue,
            };
            let group = root.join(hierarchy).join(own.trim_start_matches('/')).join(&name);
            // Where this fails, Synod cannot create groups either.
            if fs::create_dir(&group).is_ok() {
                detector.cgroups.push(group.clone());
                fs::write(group.join("cgroup.procs"), "0")?;
            }
        }
        Ok(detector)
    }

    /// A namespace lives on through a process or a mount, so the first two checks cover namespaces.
    pub(super) fn check(&self) -> Vec<RuleViolation> {
        let leaks = [
            ("process", !processes::others().is_empty()),
            ("mount", mounts() != self.mounts),
            ("cgroup", self.cgroups.iter().any(|group| !children(group).is_empty())),
        ];
        let found = leaks.into_iter().filter(|(_, has_leaked)| *has_leaked);
        found.map(|(kind, _)| format!("a {kind} remains after `down`")).collect()
    }
}

impl Drop for LeakDetector {
    fn drop(&mut self) {
        for group in &self.cgroups {
            let _ = fs::write(group.with_file_name("cgroup.procs"), "0");
            for directory in children(group).iter().chain([group]) {
                let _ = fs::remove_dir(directory);
            }
        }
    }
}

fn mounts() -> String {
    fs::read_to_string("/proc/self/mounts").unwrap_or_default()
}

fn children(group: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(group).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect()
}
