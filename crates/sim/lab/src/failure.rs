//! The failure report that is printed below a diagram.

use std::fmt;
use std::path::PathBuf;

use synod_record::{EventId, Script, Trace, TraceEvent, TraceEventKind, Violation};

use crate::{FaultClasses, Profile, summary};

/// A failed run, with the data needed to reproduce it.
#[derive(Clone, Debug, PartialEq)]
pub struct FailureReport {
    /// `None` if the script was read from a file.
    pub seed: Option<(Profile, u64)>,
    /// The commit that was run, if known.
    pub commit: Option<String>,
    /// The injected bug, if any.
    pub mutant: Option<&'static str>,
    /// The failing script, after any shrinking.
    pub script: Script,
    /// The script's file, if it was saved.
    pub path: Option<PathBuf>,
    pub violation: Violation,
}

impl FailureReport {
    /// Returns the lines for a diagram's caption: all but the violation and the replay command.
    #[must_use]
    pub fn notes(&self) -> Vec<String> {
        let text = self.to_string();
        let lines = text.lines().skip(1).filter(|line| !line.starts_with("replay:"));
        lines.map(str::to_owned).collect()
    }

    /// Returns the command that reproduces the failure.
    #[must_use]
    pub fn replay_command(&self) -> Option<String> {
        if self.mutant.is_some() {
            // The `synod` binary contains no mutants, so the replay needs `cargo xtask`.
            let (mutant, path) = (self.mutant?, self.path.as_ref()?);
            return Some(format!("cargo xtask mutants replay {mutant} {}", path.display()));
        }
        if let Some(path) = &self.path {
            return Some(format!("synod lab replay {}", path.display()));
        }
        let (profile, seed) = self.seed?;
        Some(format!("synod lab replay {seed} --profile {profile}"))
    }
}

impl fmt::Display for FailureReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let script = &self.script;
        writeln!(f, "{}", self.violation)?;
        writeln!(f, "summary: {}", summary::summarize(script, &self.violation))?;
        if let Some((profile, seed)) = self.seed {
            writeln!(f, "seed:    {seed}, profile {profile}")?;
        }
        if let Some(commit) = &self.commit {
            writeln!(f, "commit:  {commit}")?;
        }
        if let Some(mutant) = self.mutant {
            writeln!(f, "mutant:  {mutant}, injected on purpose")?;
        }
        writeln!(f, "faults:  {}", FaultClasses::from_script(script))?;
        writeln!(
            f,
            "size:    {} members, {} clients, {} calls, {} faults, {} message faults, {}",
            script.members,
            script.clients,
            script.calls.len(),
            script.faults.len(),
            script.message_faults.len(),
            summary::DisplaySeconds(script.duration_us),
        )?;
        if let Some(path) = &self.path {
            writeln!(f, "script:  {}", path.display())?;
        }
        if let Some(command) = self.replay_command() {
            writeln!(f, "replay:  {command}")?;
        }
        Ok(())
    }
}

/// Returns the trace, with `violation` appended unless the trace already has one.
#[must_use]
pub fn trace_with_violation(trace: Option<Trace>, violation: Option<&Violation>) -> Trace {
    let mut trace = trace.unwrap_or_default();
    let has_violation =
        trace.events.iter().any(|event| matches!(event.kind, TraceEventKind::Violation { .. }));
    if let (Some(violation), false) = (violation, has_violation) {
        // The violation was found after the run, by the final scan of the store. Attach it to the
        // last event of the affected node.
        let node = violation.nodes.first().copied().unwrap_or_default();
        let cause = trace.events.iter().rposition(|event| event.node == node);
        let cause = cause.and_then(|at| u32::try_from(at).ok()).map(EventId);
        let at = trace.events.last().map(|event| event.at).unwrap_or_default();
        let kind = TraceEventKind::Violation { label: violation.to_string() };
        trace.events.push(TraceEvent { at, node, cause, kind });
    }
    trace
}

#[cfg(test)]
mod tests {
    use synod_base::Time;

    use super::*;
    use crate::Swarm;

    #[test]
    fn report_ends_with_replay_command() {
        let mut failure = FailureReport {
            seed: Some((Profile::Disk, 17)),
            commit: Some("abc123".into()),
            mutant: None,
            script: Swarm::new(Profile::Disk).script(17),
            path: None,
            violation: Violation { oracle: "fake", message: "n2 forgot".into(), nodes: vec![2] },
        };
        let report = failure.to_string();
        assert!(report.starts_with("fake: n2 forgot\n"), "{report}");
        assert!(report.ends_with("replay:  synod lab replay 17 --profile disk\n"), "{report}");
        failure.path = Some("seeds/a.json".into());
        assert_eq!(failure.replay_command().as_deref(), Some("synod lab replay seeds/a.json"));
    }

    #[test]
    fn appends_final_scan_violation_once() {
        let event = |node, label: &str| TraceEvent {
            at: Time::from_nanos(5),
            node,
            cause: None,
            kind: TraceEventKind::State { label: label.to_owned() },
        };
        let trace = Trace {
            nodes: vec![(1, "n1".to_owned()), (2, "n2".to_owned())],
            events: vec![event(1, "leader t4"), event(2, "follower t4")],
        };
        let violation =
            Violation { oracle: "final-scan", message: "k1 is gone".to_owned(), nodes: vec![1] };
        let trace = trace_with_violation(Some(trace), Some(&violation));
        let last = trace.events.last().expect("there are events");
        assert_eq!((last.node, last.cause), (1, Some(EventId(0))));
        assert_eq!(
            trace_with_violation(Some(trace), Some(&violation)).events.len(),
            3,
            "violation is appended once"
        );
    }
}
