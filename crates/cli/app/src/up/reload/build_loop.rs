//! Detects builds that are triggered by the app's own writes.
//!
//! A service may write into its build inputs, at startup or continuously. File events do not
//! identify the writer, so this is a heuristic: people rarely save the same file right after each
//! build, or keep saving images and data files.

use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_base::Backoff;

/// A file that changes again within this time was probably written by a program.
const REPEAT_WINDOW: Duration = Duration::from_secs(2);
/// Like [`REPEAT_WINDOW`], for data files, which people rarely edit.
const DATA_REPEAT_WINDOW: Duration = Duration::from_secs(60);
const DATA_EXTENSIONS: [&str; 18] = [
    "bin", "cache", "csv", "dat", "gif", "jpeg", "jpg", "json", "jsonl", "mp4", "parquet", "pdf",
    "pickle", "png", "txt", "webp", "xlsx", "zip",
];
/// After this many repeats, the files no longer trigger builds.
const REPEATS_MAX: u32 = 4;
const QUIET_PERIOD_MIN: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct BuildLoopDetector {
    /// The files that triggered the last build.
    files: Vec<PathBuf>,
    /// The number of consecutive rebuilds triggered by the same files.
    repeats: u32,
}

impl BuildLoopDetector {
    /// Records a build for `files`, which changed `interval` after the previous build. Returns
    /// `true` once per loop, when a warning is due.
    pub(super) fn on_build(&mut self, files: &[PathBuf], interval: Duration) -> bool {
        let window =
            if files.iter().all(|file| is_data(file)) { DATA_REPEAT_WINDOW } else { REPEAT_WINDOW };
        let is_repeat = interval < window && self.matches_last_build(files);
        self.repeats = if is_repeat { self.repeats.saturating_add(1) } else { 0 };
        self.files = files.to_vec();
        self.repeats == 1
    }

    /// Returns how long `files` must stay unchanged before they trigger a build, if they are part
    /// of a loop.
    pub(super) fn quiet_period(&self, files: &[PathBuf]) -> Option<Duration> {
        if self.repeats == 0 || !self.matches_last_build(files) {
            return None;
        }
        let is_exhausted = self.repeats >= REPEATS_MAX;
        Some(if is_exhausted {
            Duration::MAX
        } else {
            Backoff::new(QUIET_PERIOD_MIN, Duration::MAX).delay(self.repeats - 1)
        })
    }

    /// Returns whether all `files` also triggered the last build. Data files count as
    /// interchangeable, since their names often vary.
    fn matches_last_build(&self, files: &[PathBuf]) -> bool {
        let had_data = self.files.iter().any(|file| is_data(file));
        let is_known = |file: &PathBuf| self.files.contains(file) || had_data && is_data(file);
        !files.is_empty() && files.iter().all(is_known)
    }
}

fn is_data(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    match file.extension().and_then(|extension| extension.to_str()) {
        Some(extension) => DATA_EXTENSIONS.contains(&extension),
        // Capitalised names such as `Makefile` are sources.
        None => !name.starts_with(char::is_uppercase),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_once_and_backs_off_in_build_loop() {
        let mut detector = BuildLoopDetector::default();
        let mut warnings = Vec::new();
        let mut periods = Vec::new();
        for number in 0..6 {
            let upload = [PathBuf::from(format!("uploads/{number}.png"))];
            periods.push(detector.quiet_period(&upload).map(|period| period.as_secs()));
            warnings.push(detector.on_build(&upload, Duration::from_secs(20)));
        }
        assert_eq!(warnings, [false, true, false, false, false, false]);
        assert_eq!(periods, [None, None, Some(3), Some(6), Some(12), Some(u64::MAX)]);
        let with_source = ["uploads/9.png", "main.c"].map(PathBuf::from);
        assert_eq!(detector.quiet_period(&with_source), None);
    }

    #[test]
    fn allows_repeated_manual_saves() {
        let mut detector = BuildLoopDetector::default();
        let file = [PathBuf::from("main.c")];
        for _ in 0..10 {
            assert_eq!(detector.quiet_period(&file), None);
            assert!(!detector.on_build(&file, REPEAT_WINDOW));
        }
        assert!(
            detector.on_build(&file, REPEAT_WINDOW / 2),
            "an immediate repeat counts as a loop"
        );
    }
}
