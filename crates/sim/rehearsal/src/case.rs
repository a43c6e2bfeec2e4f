//! What a rehearsal found, as people read it.

use std::fmt::{self, Write};

use serde::Serialize;

use crate::effect::STATUS;
use crate::{Call, Difference};

/// So many calls are shown.
const CALLS_MAX: usize = 30;

/// Something that an app does wrong on such a day.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Finding {
    /// A service that is not back, though nothing is done to it any more.
    Away {
        /// Which, and why if that is known.
        message: String,
    },
    /// A service that was asked twice and did it twice.
    Doubled {
        service: String,
        /// The place of the call among those of the case, from 0.
        call: usize,
        /// How its two answers differ.
        difference: Difference,
    },
    /// A service that ended without being killed.
    Ended {
        service: String,
        /// In words that follow its name, such as `exited with code 1`.
        how: String,
    },
    /// What the user's own load says.
    Load {
        reason: String,
        /// Its last lines.
        output: Vec<String>,
    },
    /// Sagas that are neither done nor undone, and need somebody or fail on.
    Stuck {
        saga: String,
        count: usize,
        /// The id of one of them.
        id: String,
        /// Why that one does not go on.
        why: String,
    },
    /// A subscription with dead letters, or with an event that fails on.
    Undelivered {
        subscription: String,
        /// Which events, and why.
        why: String,
    },
}

/// What a seed brought to light.
#[derive(Clone, Debug, Serialize)]
pub struct Case {
    pub seed: u64,
    /// The only service whose calls were disturbed, if it was one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub only: Option<String>,
    /// What is wrong; empty when nothing is.
    pub findings: Vec<Finding>,
    /// The calls, in order.
    pub calls: Vec<Call>,
}

impl Case {
    /// The case of these calls. Services that did something twice are found here, each once; the `others` were found by
    /// who ran the app.
    #[must_use]
    pub fn new(seed: u64, calls: Vec<Call>, others: Vec<Finding>) -> Self {
        let mut findings: Vec<Finding> = Vec::new();
        for (index, call) in calls.iter().enumerate() {
            let is_named = |finding: &Finding| matches!(finding, Finding::Doubled { service, .. } if *service == call.to);
            if let Some(difference) =
                call.difference.clone().filter(|_| !findings.iter().any(is_named))
            {
                findings.push(Finding::Doubled {
                    service: call.to.clone(),
                    call: index,
                    difference,
                });
            }
        }
        findings.extend(others);
        Self { seed, only: None, findings, calls }
    }

    /// The place of the call that tells most: the one that did something twice, the last one of a stuck saga, or else the
    /// last one that met something.
    #[must_use]
    pub fn telling(&self) -> Option<usize> {
        let last_met = || self.calls.iter().rposition(|call| call.fault.is_some());
        self.doubled().or_else(|| self.stuck()?.1.pop()).or_else(last_met)
    }

    /// The first stuck saga and the places of its calls, if it made some and nothing was done twice.
    fn stuck(&self) -> Option<(&str, Vec<usize>)> {
        let id = self.findings.iter().find_map(|finding| match finding {
            Finding::Stuck { id, .. } => Some(id.as_str()),
            _ => None,
        })?;
        let prefix = format!("{id}/");
        let is_own = |index: &usize| {
            self.calls[*index].key.as_ref().is_some_and(|key| key.starts_with(&prefix))
        };
        let calls: Vec<usize> = (0..self.calls.len()).filter(is_own).collect();
        (!calls.is_empty() && self.doubled().is_none()).then_some((id, calls))
    }

    fn doubled(&self) -> Option<usize> {
        let doubled = self.findings.iter().filter_map(|finding| match finding {
            Finding::Doubled { call, .. } => Some(*call),
            _ => None,
        });
        doubled.min()
    }

    /// The services whose calls met something, each once, in the order in which they did.
    #[must_use]
    pub fn disturbed(&self) -> Vec<&str> {
        let mut services = Vec::new();
        for call in self.calls.iter().filter(|call| call.fault.is_some()) {
            if !services.contains(&call.to.as_str()) {
                services.push(&call.to);
            }
        }
        services
    }

    /// How many calls met something.
    #[must_use]
    pub fn faults(&self) -> usize {
        self.calls.iter().filter(|call| call.fault.is_some()).count()
    }

    /// The calls that tell the story: those that met something and their neighbours, and what was asked for twice.
    fn told(&self) -> Vec<usize> {
        let met = |index: usize| self.calls.get(index).is_some_and(|call| call.fault.is_some());
        let doubled = self.doubled();
        let key = doubled.and_then(|call| self.calls[call].key.as_ref());
        let is_told = |index: &usize| {
            let is_near = met(*index) || met(index + 1) || index.checked_sub(1).is_some_and(met);
            is_near || key.is_some() && self.calls[*index].key.as_ref() == key
        };
        // What came after the first thing that went wrong explains nothing.
        let end = doubled.map_or(self.calls.len(), |call| call + 1);
        (0..end).filter(is_told).collect()
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}", self.history(), self.diagnosis())
    }
}

impl Case {
    /// The findings, as lines of text.
    #[must_use]
    pub fn diagnosis(&self) -> String {
        let mut text = String::new();
        self.write_diagnosis(&mut text).expect("writing to a string cannot fail");
        text
    }

    /// The calls that explain the findings, as lines of text.
    #[must_use]
    pub fn history(&self) -> String {
        let mut text = String::new();
        self.write_history(&mut text).expect("writing to a string cannot fail");
        text
    }

    fn write_diagnosis(&self, f: &mut String) -> fmt::Result {
        for finding in &self.findings {
            self.write_finding(f, finding)?;
        }
        if let Some(service) = &self.only {
            writeln!(f, "it takes no more than what the calls to {service} met")?;
        }
        Ok(())
    }

    fn write_history(&self, f: &mut String) -> fmt::Result {
        let (which, told) = match self.stuck() {
            Some((id, calls)) => (format!("of {id}"), calls),
            None => ("that met something, with their neighbours".to_owned(), self.told()),
        };
        if told.is_empty() {
            return Ok(());
        }
        let left_out = told.len().saturating_sub(CALLS_MAX);
        writeln!(f, "\nCalls {which}, in order:")?;
        if left_out > 0 {
            writeln!(f, "  ({left_out} earlier ones are in --output json)")?;
        }
        for index in told.into_iter().skip(left_out) {
            write_call(f, index, &self.calls[index])?;
        }
        Ok(())
    }

    fn write_finding(&self, f: &mut String, finding: &Finding) -> fmt::Result {
        match finding {
            Finding::Away { message } => writeln!(f, "did not come back: {message}"),
            Finding::Doubled { service, call: index, difference } => {
                let Difference { field, first, second } = difference;
                let call = &self.calls[*index];
                let Call { from, method, path, .. } = call;
                if field == STATUS {
                    writeln!(
                        f,
                        "{service} refuses what it has done: {method} {path} from {from}, call {}",
                        index + 1
                    )?;
                    return writeln!(
                        f,
                        "  it answered {first}, and {second} when it was asked again; the saga takes it for not done"
                    );
                }
                writeln!(
                    f,
                    "{service} was called twice, and did it twice: {method} {path} from {from}, call {}",
                    index + 1
                )?;
                writeln!(f, "  its two answers differ: {field} is {first}, then {second}")?;
                let key = call.key.as_deref().unwrap_or_default();
                writeln!(f, "  both calls had the key {key}, which {service} does not heed")
            }
            Finding::Ended { service, how } => writeln!(f, "{service} {how}; nobody had killed it"),
            Finding::Load { reason, output } => {
                writeln!(f, "the load says that something is wrong: it {reason}")?;
                write_output(f, output)
            }
            Finding::Stuck { count: 1, id, why, .. } => writeln!(f, "saga {id} is stuck: {why}"),
            Finding::Stuck { saga, count, id, why } => {
                writeln!(f, "{count} sagas {saga} are stuck, such as {id}: {why}")
            }
            Finding::Undelivered { subscription, why } => {
                writeln!(f, "subscription {subscription} {why}")
            }
        }
    }
}

fn write_output(f: &mut String, output: &[String]) -> fmt::Result {
    output.iter().try_for_each(|line| writeln!(f, "  | {line}"))
}

fn write_call(f: &mut String, index: usize, call: &Call) -> fmt::Result {
    let Call { from, to, nth, method, path, body, .. } = call;
    writeln!(f, "{:>5}. {from} → {to}, its call {nth}: {method} {path} {body}", index + 1)?;
    let answers: Vec<String> = call.answers.iter().map(ToString::to_string).collect();
    let answers = if answers.is_empty() { "no answer".to_owned() } else { answers.join(", then ") };
    match call.fault {
        Some(fault) => writeln!(f, "       {}: {answers}", fault.to_string().to_uppercase()),
        None => writeln!(f, "       {answers}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Answer, Fault};

    fn call(nth: u32, fault: Option<Fault>, ids: &[u32]) -> Call {
        let answer = |id: &u32| Answer { status: 201, body: format!("{{\"id\":{id}}}") };
        let difference =
            || Difference { field: "id".into(), first: "1".into(), second: "2".into() };
        Call {
            from: "order".into(),
            to: "payment".into(),
            nth,
            method: "POST".into(),
            path: "/charges".into(),
            key: Some(format!("order-{nth}")),
            body: "{}".into(),
            fault,
            answers: ids.iter().map(answer).collect(),
            trace: None,
            difference: (ids.len() > 1).then(difference),
        }
    }

    #[test]
    fn a_report_lists_the_calls_and_ends_with_the_diagnosis() {
        let calls = vec![
            call(1, None, &[7]),
            call(2, None, &[8]),
            call(3, None, &[9]),
            call(4, Some(Fault::SendTwice), &[1, 2]),
            call(5, Some(Fault::SendTwice), &[3, 4]),
        ];
        let case = Case::new(7, calls, Vec::new());
        assert_eq!((case.findings.len(), case.faults()), (1, 2), "{:?}", case.findings);
        assert_eq!(case.telling(), Some(3));
        let report = case.to_string();
        assert!(report.contains("did it twice: POST /charges from order, call 4"), "{report}");
        assert!(report.ends_with("which payment does not heed\n"), "{report}");
        assert!(report.contains("SENT TWICE: 201 {\"id\":1}, then 201 {\"id\":2}\n"), "{report}");
        assert!(!report.contains("its call 2:") && report.contains("its call 3:"), "{report}");
    }

    #[test]
    fn a_clean_case_finds_nothing() {
        let case = Case::new(7, vec![call(1, Some(Fault::SendTwice), &[7])], Vec::new());
        assert!(case.findings.is_empty());
    }
}
