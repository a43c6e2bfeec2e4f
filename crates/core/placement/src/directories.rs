//! Tracks a service's data directories across rebuilds. A rebuild replays all events into an empty
//! directory.
//!
//! Directories are numbered. Number 0 is the path in the manifest, and the others append
//! `.<number>` to it. During a rebuild, a second instance that gets no requests fills the next
//! directory. Once it has caught up, its directory becomes current, and it replaces the first
//! instance as a new version would. Directories are never renamed, so they stay valid for the
//! processes that use them.

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataDirectories {
    /// The directory of the serving instances.
    pub current: u32,
    /// The directory being rebuilt, if any.
    pub next: Option<u32>,
    /// The previously current directory, which is kept until the next rebuild finishes.
    pub previous: Option<u32>,
    /// Directories to delete once no instance owns them.
    pub unneeded: Vec<u32>,
    /// The highest number assigned so far. Numbers are never reused.
    pub newest: u32,
    /// The reason the last rebuild was aborted.
    pub abort_reason: Option<String>,
}

impl DataDirectories {
    /// Starts a rebuild and returns its directory number, or `None` if one is in progress. Skips
    /// numbers for which `is_taken` reports an existing directory, since that is not ours.
    pub fn start_rebuild(&mut self, is_taken: impl Fn(u32) -> bool) -> Option<u32> {
        if self.next.is_some() {
            return None;
        }
        // Forget directories that have been deleted.
        self.unneeded.retain(|number| is_taken(*number));
        let number = (self.newest + 1..).find(|number| !is_taken(*number))?;
        (self.next, self.newest, self.abort_reason) = (Some(number), number, None);
        Some(number)
    }

    /// Makes the rebuilt directory current. Returns `false` if `number` is not being rebuilt.
    pub fn finish_rebuild(&mut self, number: u32) -> bool {
        if self.next != Some(number) {
            return false;
        }
        self.next = None;
        self.unneeded.extend(self.previous.replace(self.current));
        self.current = number;
        true
    }

    /// Aborts the rebuild and records the reason. Returns `false` if none is in progress.
    pub fn abort_rebuild(&mut self, reason: &str) -> bool {
        let Some(number) = self.next.take() else { return false };
        self.unneeded.push(number);
        self.abort_reason = Some(reason.to_owned());
        true
    }

    /// Marks the previous directory, if any, for deletion and returns its number.
    pub fn prune(&mut self) -> Option<u32> {
        let previous = self.previous.take()?;
        self.unneeded.push(previous);
        Some(previous)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_one_previous_directory() {
        let mut directories = DataDirectories::default();
        assert_eq!(directories.start_rebuild(|_| false), Some(1));
        assert_eq!(directories.start_rebuild(|_| false), None, "one at a time");
        assert!(!directories.finish_rebuild(2) && directories.finish_rebuild(1));
        assert_eq!((directories.current, directories.previous), (1, Some(0)));
        assert!(directories.unneeded.is_empty());

        directories.start_rebuild(|_| false);
        directories.finish_rebuild(2);
        assert_eq!((directories.current, directories.previous), (2, Some(1)));
        assert_eq!(directories.unneeded, [0]);
        assert_eq!(directories.prune(), Some(1));
        assert_eq!(directories.prune(), None);
        assert_eq!(directories.unneeded, [0, 1]);
    }

    #[test]
    fn skips_used_and_existing_numbers() {
        let mut directories = DataDirectories::default();
        assert_eq!(
            directories.start_rebuild(|number| number == 1),
            Some(2),
            "directory 1 already exists"
        );
        assert!(directories.abort_rebuild("it was changed"));
        assert!(!directories.abort_rebuild("again"));
        assert_eq!((directories.current, directories.next), (0, None));
        assert_eq!(
            (directories.unneeded.as_slice(), directories.abort_reason.as_deref()),
            (&[2][..], Some("it was changed"))
        );
        // Directory 2 has been deleted by now.
        assert_eq!(directories.start_rebuild(|_| false), Some(3));
        assert_eq!(
            (directories.unneeded.as_slice(), directories.abort_reason.as_deref()),
            (&[][..], None)
        );
    }
}
