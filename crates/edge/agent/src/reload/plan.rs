//! Orders the steps of a reload, so that the next agent can complete it after a crash.
//!
//! Comparing versions is not enough. If a change is interrupted and then undone, the record and the
//! files match the job again, but the program may have loaded the change. So the record is marked
//! before any content changes, and stays marked until the program has been notified.

/// The state on disk, compared with the versions that the instance should have.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReloadState {
    pub(super) files_match: bool,
    pub(super) record_matches: bool,
    /// Whether the record is marked.
    pub(super) is_reloading: bool,
}

/// An atomic step, in the order of execution.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReloadStep {
    MarkRecord,
    WriteFiles,
    Notify,
    /// Records the versions and clears the mark.
    Commit,
}

pub(super) fn plan(state: ReloadState) -> Vec<ReloadStep> {
    let ReloadState { files_match, record_matches, is_reloading } = state;
    // Files that differ although the record matches have only vanished.
    let content_changes = !files_match && !record_matches;
    let steps = [
        (ReloadStep::MarkRecord, content_changes && !is_reloading),
        (ReloadStep::WriteFiles, !files_match),
        (ReloadStep::Notify, content_changes || is_reloading),
        (ReloadStep::Commit, !record_matches || is_reloading),
    ];
    steps.into_iter().filter_map(|(step, is_needed)| is_needed.then_some(step)).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The content of each version.
    const CONTENTS: [char; 4] = ['a', 'a', 'b', 'c'];

    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    struct Model {
        recorded: usize,
        is_reloading: bool,
        files: Option<char>,
        loaded: Option<char>,
    }

    impl Model {
        fn settled(version: usize) -> Self {
            let content = Some(CONTENTS[version]);
            Self { recorded: version, is_reloading: false, files: content, loaded: content }
        }

        fn plan(self, wanted: usize) -> Vec<ReloadStep> {
            plan(ReloadState {
                files_match: self.files == Some(CONTENTS[wanted]),
                record_matches: self.recorded == wanted,
                is_reloading: self.is_reloading,
            })
        }

        fn apply(self, step: ReloadStep, wanted: usize) -> Self {
            match step {
                ReloadStep::MarkRecord => Self { is_reloading: true, ..self },
                ReloadStep::WriteFiles => Self { files: Some(CONTENTS[wanted]), ..self },
                ReloadStep::Notify => Self { loaded: self.files, ..self },
                ReloadStep::Commit => Self { recorded: wanted, is_reloading: false, ..self },
            }
        }
    }

    /// Visits every state that any sequence of changes, crashes and lost files can reach.
    #[test]
    fn reload_completes_after_any_crash() {
        let (mut seen, mut queue) = (BTreeSet::new(), vec![Model::settled(0)]);
        while let Some(start) = queue.pop() {
            if !seen.insert(start) {
                continue;
            }
            queue.push(Model { files: None, ..start });
            for wanted in 0..CONTENTS.len() {
                let mut model = start;
                for step in start.plan(wanted) {
                    model = model.apply(step, wanted);
                    queue.push(model);
                }
                assert_eq!(model, Model::settled(wanted), "from {start:?}");
            }
        }
    }

    #[test]
    fn unchanged_content_needs_no_notification() {
        let model = Model::settled(0);
        assert_eq!(model.plan(0), []);
        assert_eq!(model.plan(1), [ReloadStep::Commit]);
        assert_eq!(Model { files: None, ..model }.plan(0), [ReloadStep::WriteFiles]);
    }
}
