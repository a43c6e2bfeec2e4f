//! Which directory the instances of a service own that keeps data, and how another one takes its place.
//!
//! Directories are numbered. Number 0 is the one that the manifest names; the others have their number behind a
//! dot. A rebuild fills the next one by a second instance, which gets no requests. When that one knows all that
//! the first one does, its directory becomes the current one, and it replaces the other instance as a new version
//! would. Nothing is renamed, so whoever has a directory open keeps it.

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataDirectories {
    /// What instances work on that take requests.
    pub current: u32,
    /// What a second instance fills, while a rebuild is under way.
    pub next: Option<u32>,
    /// What was current before. It stays until the next rebuild is done.
    pub previous: Option<u32>,
    /// What can be deleted once nobody owns it.
    pub unneeded: Vec<u32>,
    /// The greatest number that was ever given. None is given twice.
    pub newest: u32,
    /// Why the last rebuild came to nothing.
    pub abort_reason: Option<String>,
}

impl DataDirectories {
    /// Begins a rebuild, unless one is under way. `is_taken` says whether there is something of that number
    /// already, which is then of somebody else.
    pub fn start_rebuild(&mut self, is_taken: impl Fn(u32) -> bool) -> Option<u32> {
        if self.next.is_some() {
            return None;
        }
        // What is gone need not be remembered.
        self.unneeded.retain(|number| is_taken(*number));
        let number = (self.newest + 1..).find(|number| !is_taken(*number))?;
        (self.next, self.newest, self.abort_reason) = (Some(number), number, None);
        Some(number)
    }

    /// Makes the directory of the rebuild the current one. `false` when it is not that one which is under way.
    pub fn finish_rebuild(&mut self, number: u32) -> bool {
        if self.next != Some(number) {
            return false;
        }
        self.next = None;
        self.unneeded.extend(self.previous.replace(self.current));
        self.current = number;
        true
    }

    /// Ends a rebuild that is under way, and remembers why. What was current stays so.
    pub fn abort_rebuild(&mut self, reason: &str) -> bool {
        let Some(number) = self.next.take() else { return false };
        self.unneeded.push(number);
        self.abort_reason = Some(reason.to_owned());
        true
    }

    /// Gives up the directory that was current before, if there is one yet.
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
            "somebody keeps a copy there"
        );
        assert!(directories.abort_rebuild("it was changed"));
        assert!(!directories.abort_rebuild("again"));
        assert_eq!((directories.current, directories.next), (0, None));
        assert_eq!(
            (directories.unneeded.as_slice(), directories.abort_reason.as_deref()),
            (&[2][..], Some("it was changed"))
        );
        // Deleted meanwhile.
        assert_eq!(directories.start_rebuild(|_| false), Some(3));
        assert_eq!(
            (directories.unneeded.as_slice(), directories.abort_reason.as_deref()),
            (&[][..], None)
        );
    }
}
