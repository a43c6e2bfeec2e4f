//! Shifts the members' wall clocks with libfaketime. The host's clock is never changed.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

/// The library's directories on Debian, Fedora and Arch.
const LIBRARY_DIRS: [&str; 5] = [
    "/usr/lib/x86_64-linux-gnu/faketime",
    "/usr/lib/aarch64-linux-gnu/faketime",
    "/usr/lib64/faketime",
    "/usr/lib/faketime",
    "/usr/local/lib/faketime",
];

/// The library, and a directory with one clock offset file per member.
#[derive(Clone, Debug)]
pub(crate) struct WallClocks {
    library: PathBuf,
    dir: PathBuf,
}

impl WallClocks {
    /// Returns `None` if libfaketime is not installed.
    pub(crate) fn find(dir: &Path) -> Option<Self> {
        let files = LIBRARY_DIRS.iter().map(|dir| Path::new(dir).join("libfaketime.so.1"));
        let library = files.into_iter().find(|file| file.is_file())?;
        Some(Self { library, dir: dir.to_owned() })
    }

    /// Makes `command` use the member's fake wall clock. The monotonic clock is unaffected.
    pub(crate) fn configure(&self, index: usize, command: &mut Command) -> anyhow::Result<()> {
        if !self.offset_file(index).exists() {
            self.set_offset(index, 0)?;
        }
        command
            .env("LD_PRELOAD", &self.library)
            .env("FAKETIME_TIMESTAMP_FILE", self.offset_file(index))
            .env("FAKETIME_CACHE_DURATION", "1")
            .env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        Ok(())
    }

    /// Sets the member's clock offset.
    pub(crate) fn set_offset(&self, index: usize, seconds: i64) -> anyhow::Result<()> {
        let file = self.offset_file(index);
        fs::write(&file, format!("{seconds:+}\n")).with_context(|| file.display().to_string())
    }

    fn offset_file(&self, index: usize) -> PathBuf {
        self.dir.join(format!("clock-{}", index + 1))
    }
}
