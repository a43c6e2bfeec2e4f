//! Builds that run for what the app itself writes.
//!
//! A service may write where it is built, at each start or all the time. Nobody can tell who wrote a file.
//! But people seldom save the same one again right after each build, nor images and tables all the time.

use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_base::Backoff;

/// People save the same file less often than this.
const REPEAT_WINDOW: Duration = Duration::from_secs(2);
/// The same for files that programs write more often than people.
const DATA_REPEAT_WINDOW: Duration = Duration::from_secs(60);
const DATA_EXTENSIONS: [&str; 18] = [
    "bin", "cache", "csv", "dat", "gif", "jpeg", "jpg", "json", "jsonl", "mp4", "parquet", "pdf",
    "pickle", "png", "txt", "webp", "xlsx", "zip",
];
/// After so many builds in a row the files are no reason any more.
const REPEATS_MAX: u32 = 4;
const QUIET_PERIOD_MIN: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct BuildLoopDetector {
    /// What the last build ran for.
    files: Vec<PathBuf>,
    /// How many builds in a row ran for the same again.
    repeats: u32,
}

impl BuildLoopDetector {
    /// A build runs for `files`, which changed so long after the one before. Returns whether to tell that this
    /// goes in circles: once for each series.
    pub(super) fn on_build(&mut self, files: &[PathBuf], interval: Duration) -> bool {
        let window =
            if files.iter().all(|file| is_data(file)) { DATA_REPEAT_WINDOW } else { REPEAT_WINDOW };
        let is_repeat = interval < window && self.matches_last_build(files);
        self.repeats = if is_repeat { self.repeats.saturating_add(1) } else { 0 };
        self.files = files.to_vec();
        self.repeats == 1
    }

    /// How long `files` must be left alone before something is built for them alone.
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

    /// Whether there are no others than those that were built for. Of data each time another file may come.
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
        // As in `Makefile`.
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
        assert!(detector.on_build(&file, REPEAT_WINDOW / 2), "but not at once after each build");
    }
}
