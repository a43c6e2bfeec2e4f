//! What a rehearsal found, as people read it.

use std::fmt::{self, Write};

use serde::Serialize;

use crate::idempotency::STATUS_FIELD;
use crate::{RecordedCall, ResponseDifference};

/// So many calls are shown.
const CALLS_MAX: usize = 30;

/// Something that an app does wrong on such a day.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum RehearsalFinding {
    /// A service that is not back, though nothing is done to it any more.
    #[serde(rename = "away")]
    NotRecovered {
        /// Which, and why if that is known.
        message: String,
    },
    /// A service that was asked twice and did it twice.
    #[serde(rename = "doubled")]
    AppliedTwice {
        service: String,
        /// The place of the call among those of the case, from 0.
        call: usize,
        /// How its two answers differ.
        difference: ResponseDifference,
    },
    /// A service that ended without being killed.
    #[serde(rename = "ended")]
    Exited {
        service: String,
        /// In words that follow its name, such as `exited with code 1`.
        #[serde(rename = "how")]
        cause: String,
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
        #[serde(rename = "why")]
        reason: String,
    },
    /// A subscription with dead letters, or with an event that fails on.
    Undelivered {
        subscription: String,
        /// Which events, and why.
        #[serde(rename = "why")]
        reason: String,
    },
}

/// What a seed brought to light.
#[derive(Clone, Debug, Serialize)]
pub struct RehearsalReport {
    pub seed: u64,
    /// The only service whose calls were disturbed, if it was one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub only: Option<String>,
    /// What is wrong; empty when nothing is.
    pub findings: Vec<RehearsalFinding>,
    /// The calls, in order.
    pub calls: Vec<RecordedCall>,
}

impl RehearsalReport {
    /// The case of these calls. Services that did something twice are found here, each once; the `others` were found by
    /// who ran the app.
    #[must_use]
    pub fn new(seed: u64, calls: Vec<RecordedCall>, others: Vec<RehearsalFinding>) -> Self {
        let mut findings: Vec<RehearsalFinding> = Vec::new();
        for (index, call) in calls.iter().enumerate() {
            let is_reported = |finding: &RehearsalFinding| matches!(finding, RehearsalFinding::AppliedTwice { service, .. } if *service == call.to);
            if let Some(difference) =
                call.difference.clone().filter(|_| !findings.iter().any(is_reported))
            {
                findings.push(RehearsalFinding::AppliedTwice {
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
    pub fn most_relevant_call(&self) -> Option<usize> {
        let last_faulted = || self.calls.iter().rposition(|call| call.fault.is_some());
        self.first_duplicate().or_else(|| self.stuck_saga_calls()?.1.pop()).or_else(last_faulted)
    }

    /// The first stuck saga and the places of its calls, if it made some and nothing was done twice.
    fn stuck_saga_calls(&self) -> Option<(&str, Vec<usize>)> {
        let id = self.findings.iter().find_map(|finding| match finding {
            RehearsalFinding::Stuck { id, .. } => Some(id.as_str()),
            _ => None,
        })?;
        let prefix = format!("{id}/");
        let belongs_to_saga = |index: &usize| {
            self.calls[*index].key.as_ref().is_some_and(|key| key.starts_with(&prefix))
        };
        let calls: Vec<usize> = (0..self.calls.len()).filter(belongs_to_saga).collect();
        (!calls.is_empty() && self.first_duplicate().is_none()).then_some((id, calls))
    }

    fn first_duplicate(&self) -> Option<usize> {
        let duplicate = self.findings.iter().filter_map(|finding| match finding {
            RehearsalFinding::AppliedTwice { call, .. } => Some(*call),
            _ => None,
        });
        duplicate.min()
    }

    /// The services whose calls met something, each once, in the order in which they did.
    #[must_use]
    pub fn faulted_services(&self) -> Vec<&str> {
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
    pub fn fault_count(&self) -> usize {
        self.calls.iter().filter(|call| call.fault.is_some()).count()
    }

    /// The calls that tell the story: those that met something and their neighbours, and what was asked for twice.
    fn relevant_calls(&self) -> Vec<usize> {
        let has_fault =
            |index: usize| self.calls.get(index).is_some_and(|call| call.fault.is_some());
        let duplicate = self.first_duplicate();
        let key = duplicate.and_then(|call| self.calls[call].key.as_ref());
        let is_relevant = |index: &usize| {
            let is_near = has_fault(*index)
                || has_fault(index + 1)
                || index.checked_sub(1).is_some_and(has_fault);
            is_near || key.is_some() && self.calls[*index].key.as_ref() == key
        };
        // What came after the first thing that went wrong explains nothing.
        let end = duplicate.map_or(self.calls.len(), |call| call + 1);
        (0..end).filter(is_relevant).collect()
    }
}

impl fmt::Display for RehearsalReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}", self.history(), self.diagnosis())
    }
}

impl RehearsalReport {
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
        let (heading, relevant) = match self.stuck_saga_calls() {
            Some((id, calls)) => (format!("of {id}"), calls),
            None => ("that met something, with their neighbours".to_owned(), self.relevant_calls()),
        };
        if relevant.is_empty() {
            return Ok(());
        }
        let omitted = relevant.len().saturating_sub(CALLS_MAX);
        writeln!(f, "\nCalls {heading}, in order:")?;
        if omitted > 0 {
            writeln!(f, "  ({omitted} earlier ones are in --output json)")?;
        }
        for index in relevant.into_iter().skip(omitted) {
            write_call(f, index, &self.calls[index])?;
        }
        Ok(())
    }

    fn write_finding(&self, f: &mut String, finding: &RehearsalFinding) -> fmt::Result {
        match finding {
            RehearsalFinding::NotRecovered { message } => {
                writeln!(f, "did not come back: {message}")
            }
            RehearsalFinding::AppliedTwice { service, call: index, difference } => {
                let ResponseDifference { field, first, second } = difference;
                let call = &self.calls[*index];
                let RecordedCall { from, method, path, .. } = call;
                if field == STATUS_FIELD {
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
            RehearsalFinding::Exited { service, cause } => {
                writeln!(f, "{service} {cause}; nobody had killed it")
            }
            RehearsalFinding::Load { reason, output } => {
                writeln!(f, "the load says that something is wrong: it {reason}")?;
                write_output(f, output)
            }
            RehearsalFinding::Stuck { count: 1, id, reason, .. } => {
                writeln!(f, "saga {id} is stuck: {reason}")
            }
            RehearsalFinding::Stuck { saga, count, id, reason } => {
                writeln!(f, "{count} sagas {saga} are stuck, such as {id}: {reason}")
            }
            RehearsalFinding::Undelivered { subscription, reason } => {
                writeln!(f, "subscription {subscription} {reason}")
            }
        }
    }
}

fn write_output(f: &mut String, output: &[String]) -> fmt::Result {
    output.iter().try_for_each(|line| writeln!(f, "  | {line}"))
}

fn write_call(f: &mut String, index: usize, call: &RecordedCall) -> fmt::Result {
    let RecordedCall { from, to, nth, method, path, body, .. } = call;
    writeln!(f, "{:>5}. {from} → {to}, its call {nth}: {method} {path} {body}", index + 1)?;
    let responses: Vec<String> = call.responses.iter().map(ToString::to_string).collect();
    let responses =
        if responses.is_empty() { "no answer".to_owned() } else { responses.join(", then ") };
    match call.fault {
        Some(fault) => writeln!(f, "       {}: {responses}", fault.to_string().to_uppercase()),
        None => writeln!(f, "       {responses}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CallFault, RecordedResponse};

    fn call(nth: u32, fault: Option<CallFault>, ids: &[u32]) -> RecordedCall {
        let response =
            |id: &u32| RecordedResponse { status: 201, body: format!("{{\"id\":{id}}}") };
        let difference =
            || ResponseDifference { field: "id".into(), first: "1".into(), second: "2".into() };
        RecordedCall {
            from: "order".into(),
            to: "payment".into(),
            nth,
            method: "POST".into(),
            path: "/charges".into(),
            key: Some(format!("order-{nth}")),
            body: "{}".into(),
            fault,
            responses: ids.iter().map(response).collect(),
            trace: None,
            difference: (ids.len() > 1).then(difference),
        }
    }

    #[test]
    fn report_lists_calls_then_diagnosis() {
        let calls = vec![
            call(1, None, &[7]),
            call(2, None, &[8]),
            call(3, None, &[9]),
            call(4, Some(CallFault::SendTwice), &[1, 2]),
            call(5, Some(CallFault::SendTwice), &[3, 4]),
        ];
        let result = RehearsalReport::new(7, calls, Vec::new());
        assert_eq!((result.findings.len(), result.fault_count()), (1, 2), "{:?}", result.findings);
        assert_eq!(result.most_relevant_call(), Some(3));
        let report = result.to_string();
        assert!(report.contains("did it twice: POST /charges from order, call 4"), "{report}");
        assert!(report.ends_with("which payment does not heed\n"), "{report}");
        assert!(report.contains("SENT TWICE: 201 {\"id\":1}, then 201 {\"id\":2}\n"), "{report}");
        assert!(!report.contains("its call 2:") && report.contains("its call 3:"), "{report}");
    }

    #[test]
    fn clean_run_has_no_findings() {
        let result =
            RehearsalReport::new(7, vec![call(1, Some(CallFault::SendTwice), &[7])], Vec::new());
        assert!(result.findings.is_empty());
    }
}
