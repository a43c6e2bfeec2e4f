//! A rehearsal's findings and their text report.

use std::fmt::{self, Write};

use serde::Serialize;

use crate::idempotency::STATUS_FIELD;
use crate::{RecordedCall, ResponseDifference};

/// Maximum number of calls in the text report.
const CALLS_MAX: usize = 30;

/// A defect that a rehearsal exposed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum RehearsalFinding {
    /// A service did not recover after the faults ended.
    #[serde(rename = "away")]
    NotRecovered {
        /// The service, and the reason if known.
        message: String,
    },
    /// A service applied a repeated request twice.
    #[serde(rename = "doubled")]
    AppliedTwice {
        service: String,
        /// Index into [`RehearsalReport::calls`].
        call: usize,
        /// The difference between the two responses.
        difference: ResponseDifference,
    },
    /// A service exited without being killed.
    #[serde(rename = "ended")]
    Exited {
        service: String,
        /// A phrase that follows the service's name, such as `exited with code 1`.
        #[serde(rename = "how")]
        cause: String,
    },
    /// The user's load command failed.
    Load {
        reason: String,
        /// The last lines of output.
        output: Vec<String>,
    },
    /// Sagas that neither completed nor were undone, and need an operator or keep failing.
    Stuck {
        saga: String,
        count: usize,
        /// The id of one example.
        id: String,
        /// The reason that the example is stuck.
        #[serde(rename = "why")]
        reason: String,
    },
    /// A subscription has dead letters, or an event that keeps failing.
    Undelivered {
        subscription: String,
        /// A phrase that names the events and their error.
        #[serde(rename = "why")]
        reason: String,
    },
}

/// The result of rehearsing one seed.
#[derive(Clone, Debug, Serialize)]
pub struct RehearsalReport {
    pub seed: u64,
    /// Set if faults were limited to calls to this service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub only: Option<String>,
    /// Empty if the rehearsal passed.
    pub findings: Vec<RehearsalFinding>,
    /// The calls, in order.
    pub calls: Vec<RecordedCall>,
}

impl RehearsalReport {
    /// Creates a report with one finding per service that applied a request twice, followed by
    /// `other_findings`.
    #[must_use]
    pub fn new(seed: u64, calls: Vec<RecordedCall>, other_findings: Vec<RehearsalFinding>) -> Self {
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
        findings.extend(other_findings);
        Self { seed, only: None, findings, calls }
    }

    /// Returns the index of the call that best explains the findings: the first one applied twice,
    /// else the last of a stuck saga, else the last with a fault.
    #[must_use]
    pub fn most_relevant_call(&self) -> Option<usize> {
        let last_faulted = || self.calls.iter().rposition(|call| call.fault.is_some());
        self.first_duplicate().or_else(|| self.stuck_saga_calls()?.1.pop()).or_else(last_faulted)
    }

    /// Returns the first stuck saga's id and call indexes, if it made calls and no request was
    /// applied twice.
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

    /// Returns the distinct callees of calls with a fault, in order of first fault.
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

    #[must_use]
    pub fn fault_count(&self) -> usize {
        self.calls.iter().filter(|call| call.fault.is_some()).count()
    }

    /// Returns the indexes of calls with a fault, their neighbours, and calls with the duplicated
    /// key.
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
        // Calls after the first duplicate cannot explain it.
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
    /// Formats the findings.
    #[must_use]
    pub fn diagnosis(&self) -> String {
        let mut text = String::new();
        self.write_diagnosis(&mut text).expect("writing to a string cannot fail");
        text
    }

    /// Formats the calls that explain the findings.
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
            writeln!(f, "faults in calls to {service} are enough to reproduce this")?;
        }
        Ok(())
    }

    fn write_history(&self, f: &mut String) -> fmt::Result {
        let (heading, relevant) = match self.stuck_saga_calls() {
            Some((id, calls)) => (format!("of {id}"), calls),
            None => ("with a fault, and their neighbours".to_owned(), self.relevant_calls()),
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
            RehearsalFinding::NotRecovered { message } => writeln!(f, "did not recover: {message}"),
            RehearsalFinding::AppliedTwice { service, call: index, difference } => {
                let ResponseDifference { field, first, second } = difference;
                let call = &self.calls[*index];
                let RecordedCall { from, method, path, .. } = call;
                if field == STATUS_FIELD {
                    writeln!(
                        f,
                        "{service} rejected the retry of a request that it had applied: {method} \
                         {path} from {from}, call {}",
                        index + 1
                    )?;
                    return writeln!(
                        f,
                        "  it returned {first}, then {second} for the retry; the saga treats the \
                         step as not applied"
                    );
                }
                writeln!(
                    f,
                    "{service} applied the same request twice: {method} {path} from {from}, call \
                     {}",
                    index + 1
                )?;
                writeln!(f, "  its two responses differ: {field} is {first}, then {second}")?;
                let key = call.key.as_deref().unwrap_or_default();
                writeln!(f, "  both calls had the key {key}, which {service} ignores")
            }
            RehearsalFinding::Exited { service, cause } => {
                writeln!(f, "{service} {cause}; the rehearsal did not kill it")
            }
            RehearsalFinding::Load { reason, output } => {
                writeln!(f, "the load failed: it {reason}")?;
                write_output(f, output)
            }
            RehearsalFinding::Stuck { count: 1, id, reason, .. } => {
                writeln!(f, "saga {id} is stuck: {reason}")
            }
            RehearsalFinding::Stuck { saga, count, id, reason } => {
                writeln!(f, "{count} {saga} sagas are stuck, such as {id}: {reason}")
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
        if responses.is_empty() { "no response".to_owned() } else { responses.join(", then ") };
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
        assert!(
            report.contains("applied the same request twice: POST /charges from order, call 4"),
            "{report}"
        );
        assert!(report.ends_with("which payment ignores\n"), "{report}");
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
