//! Builds that run for what the app itself writes.
//!
//! A service may write where it is built, at each start or all the time. Nobody can tell who wrote a file.
//! But people seldom save the same one again right after each build, nor images and tables all the time.

use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_base::Backoff;

/// People save the same file less often than this.
const QUICK: Duration = Duration::from_secs(2);
/// The same for files that programs write more often than people.
const QUICK_DATA: Duration = Duration::from_secs(60);
const DATA: [&str; 18] = [
    "bin", "cache", "csv", "dat", "gif", "jpeg", "jpg", "json", "jsonl", "mp4", "parquet", "pdf",
    "pickle", "png", "txt", "webp", "xlsx", "zip",
];
/// After so many builds in a row the files are no reason any more.
const AGAIN_MAX: u32 = 4;
const REST_MIN: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct Circles {
    /// What the last build ran for.
    files: Vec<PathBuf>,
    /// How many builds in a row ran for the same again.
    again: u32,
}

impl Circles {
    /// A build runs for `files`, which changed so long after the one before. Returns whether to tell that this
    /// goes in circles: once for each series.
    pub(super) fn on_build(&mut self, files: &[PathBuf], came_after: Duration) -> bool {
        let quick = if files.iter().all(|file| is_data(file)) { QUICK_DATA } else { QUICK };
        let is_again = came_after < quick && self.knows(files);
        self.again = if is_again { self.again.saturating_add(1) } else { 0 };
        self.files = files.to_vec();
        self.again == 1
    }

    /// How long `files` must be left alone before something is built for them alone.
    pub(super) fn rest(&self, files: &[PathBuf]) -> Option<Duration> {
        if self.again == 0 || !self.knows(files) {
            return None;
        }
        let is_over = self.again >= AGAIN_MAX;
        Some(if is_over {
            Duration::MAX
        } else {
            Backoff::new(REST_MIN, Duration::MAX).delay(self.again - 1)
        })
    }

    /// Whether there are no others than those that were built for. Of data each time another file may come.
    fn knows(&self, files: &[PathBuf]) -> bool {
        let had_data = self.files.iter().any(|file| is_data(file));
        let is_known = |file: &PathBuf| self.files.contains(file) || had_data && is_data(file);
        !files.is_empty() && files.iter().all(is_known)
    }
}

fn is_data(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    match file.extension().and_then(|ending| ending.to_str()) {
        Some(ending) => DATA.contains(&ending),
        // As in `Makefile`.
        None => !name.starts_with(char::is_uppercase),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_service_writes_is_told_once_and_soon_builds_nothing() {
        let mut circles = Circles::default();
        let mut told = Vec::new();
        let mut rests = Vec::new();
        for number in 0..6 {
            let upload = [PathBuf::from(format!("uploads/{number}.png"))];
            rests.push(circles.rest(&upload).map(|rest| rest.as_secs()));
            told.push(circles.on_build(&upload, Duration::from_secs(20)));
        }
        assert_eq!(told, [false, true, false, false, false, false]);
        assert_eq!(rests, [None, None, Some(3), Some(6), Some(12), Some(u64::MAX)]);
        let with_source = ["uploads/9.png", "main.c"].map(PathBuf::from);
        assert_eq!(circles.rest(&with_source), None);
    }

    #[test]
    fn people_may_save_one_file_as_often_as_they_like() {
        let mut circles = Circles::default();
        let file = [PathBuf::from("main.c")];
        for _ in 0..10 {
            assert_eq!(circles.rest(&file), None);
            assert!(!circles.on_build(&file, QUICK));
        }
        assert!(circles.on_build(&file, QUICK / 2), "but not at once after each build");
    }
}
