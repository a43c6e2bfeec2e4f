//! Checks that a saga's services handle duplicate requests, late requests, and undos of steps that
//! never ran.
//!
//! These cases follow a lost response, so they are too rare to show up in normal runs. The check
//! compares responses: two different ids mean that a step took effect twice.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::value::RawValue;
use synod_caller::{CallBody, CallOutcome};
use synod_saga::{StepDirection, StepOutcome, StepRequest};
use synod_spec::{Listener, SagaAction, SagaSpec, SagaStep};
use synod_store::{Position, Revision};

use crate::StepTransport;
use crate::clock::SagaClock;
use crate::definition::SagaDefinition;
use crate::id;
use crate::record::SagaRecord;
use crate::step_call::{self, StepResult};

/// The number of attempts while a service is busy or unavailable.
const MAX_ATTEMPTS: u32 = 60;
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Compares two response bodies, and returns an id that differs between them.
pub type CompareIds = fn(&[u8], &[u8]) -> Option<IdMismatch>;

/// Two different ids in the same field of two responses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdMismatch {
    /// The field's path, such as `charge.id`.
    pub field: String,
    pub first: String,
    pub second: String,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct IdempotencyReport {
    /// The step name and description of each violation.
    pub violations: Vec<(String, String)>,
    /// Steps whose responses contain no id, so that a duplicate effect cannot be detected.
    pub steps_without_id: Vec<String>,
    /// The name and error of the step whose first request failed. Later steps were not checked.
    pub failed_step: Option<(String, String)>,
}

/// Checks the steps of a saga that call services. The services really execute the requests, with
/// `input`.
pub async fn check_idempotency(
    app: &str,
    saga: SagaSpec,
    input: Box<RawValue>,
    transport: StepTransport,
    compare_ids: CompareIds,
) -> IdempotencyReport {
    let now_ms = synod_sys::clock::now_ms();
    let id = id::generate(&saga.name, now_ms);
    let definition = Arc::new(SagaDefinition::new(saga, &BTreeMap::new()));
    let now = SagaClock::new(Arc::new(move || now_ms)).now();
    let record = SagaRecord::new(definition, input, Position::ZERO, now);
    let (app, request_count, report) = (app.into(), 0, IdempotencyReport::default());
    let mut check =
        IdempotencyCheck { app, transport, compare_ids, id, record, request_count, report };
    check.run().await;
    check.report
}

struct IdempotencyCheck {
    app: Arc<str>,
    transport: StepTransport,
    compare_ids: CompareIds,
    id: String,
    record: SagaRecord,
    /// Serves as the fencing token.
    request_count: u64,
    report: IdempotencyReport,
}

/// A raw response and its interpretation.
struct ObservedResponse {
    result: StepResult,
    location: Option<String>,
    body: Bytes,
}

impl ObservedResponse {
    fn is_done(&self) -> bool {
        self.result.outcome == StepOutcome::Done
    }

    fn reason(self) -> String {
        self.result.reason.unwrap_or_default()
    }
}

impl IdempotencyCheck {
    /// Runs one saga up to the pivot and undoes it, then runs another to the end, because nothing
    /// is undone after a pivot.
    async fn run(&mut self) {
        let definition = Arc::clone(&self.record.definition);
        let steps = &definition.spec.steps;
        let pivot = definition.plan.pivot().unwrap_or(steps.len());
        self.run_and_undo(&steps[..pivot]).await;
        let has_calls_from_pivot =
            steps[pivot..].iter().any(|step| matches!(step.action, SagaAction::Call(_)));
        if has_calls_from_pivot && self.report.failed_step.is_none() {
            self.id.push_str("-whole");
            self.record.details.iter_mut().for_each(|details| details.response = None);
            self.run_to_end(steps, pivot).await;
        }
    }

    async fn run_to_end(&mut self, steps: &[SagaStep], pivot: usize) {
        for (index, step) in steps.iter().enumerate() {
            let SagaAction::Call(to) = &step.action else { continue };
            let first = self.send(&self.id.clone(), index, StepDirection::Do, to).await;
            if !first.is_done() {
                self.report.failed_step = Some((step.name.clone(), first.reason()));
                return;
            }
            if index >= pivot {
                self.check_duplicate(index, step, to, &first).await;
            }
            self.record.details[index].response = first.result.response;
        }
    }

    async fn run_and_undo(&mut self, steps: &[SagaStep]) {
        let mut done = Vec::new();
        for (index, step) in steps.iter().enumerate() {
            let SagaAction::Call(to) = &step.action else { continue };
            let first = self.send(&self.id.clone(), index, StepDirection::Do, to).await;
            if !first.is_done() {
                self.report.failed_step = Some((step.name.clone(), first.reason()));
                break;
            }
            self.check_duplicate(index, step, to, &first).await;
            if let Some(undo) = &step.undo {
                self.check_early_undo(index, step, [to, undo], &first).await;
            }
            self.record.details[index].response.clone_from(&first.result.response);
            done.push((index, step, to, first));
        }
        for (index, step, to, first) in done.into_iter().rev() {
            if let Some(undo) = &step.undo {
                self.check_undo(index, step, [to, undo], &first).await;
            }
        }
    }

    /// Repeats a request, as if its response had been lost.
    async fn check_duplicate(
        &mut self,
        index: usize,
        step: &SagaStep,
        to: &Listener,
        first: &ObservedResponse,
    ) {
        if !self.has_id(first) {
            self.report.steps_without_id.push(step.name.clone());
        }
        let repeated = self.send(&self.id.clone(), index, StepDirection::Do, to).await;
        if !repeated.is_done() {
            let reason = repeated.reason();
            self.record_violation(step, format!("succeeded, but fails when repeated: {reason}"));
        } else if let Some(IdMismatch { field, first, second }) =
            self.find_mismatch(first, &repeated)
        {
            self.record_violation(
                step,
                format!("was done twice: `{field}` was {first}, then {second}"),
            );
        }
    }

    /// Sends an undo before its step, under another saga id.
    async fn check_early_undo(
        &mut self,
        index: usize,
        step: &SagaStep,
        [to, undo]: [&Listener; 2],
        first: &ObservedResponse,
    ) {
        let id = format!("{}-early", self.id);
        let undone = self.send(&id, index, StepDirection::Undo, undo).await;
        if !undone.is_done() {
            let reason = undone.reason();
            return self.record_violation(
                step,
                format!("can't be undone when it was never done: {reason}"),
            );
        }
        let late = self.send(&id, index, StepDirection::Do, to).await;
        if let Some(IdMismatch { field, second, .. }) = self.find_late_mismatch(first, &late) {
            let message = format!(
                "ran although its undo arrived first: `{field}` is {second}; if the step had no \
                 effect, return 409 or indicate that in another field"
            );
            self.record_violation(step, message);
        }
    }

    async fn check_undo(
        &mut self,
        index: usize,
        step: &SagaStep,
        [to, undo]: [&Listener; 2],
        first: &ObservedResponse,
    ) {
        let id = self.id.clone();
        for problem in ["can't be undone", "can't be undone twice"] {
            let undone = self.send(&id, index, StepDirection::Undo, undo).await;
            if !undone.is_done() {
                let reason = undone.reason();
                return self.record_violation(step, format!("{problem}: {reason}"));
            }
        }
        let late = self.send(&id, index, StepDirection::Do, to).await;
        if let Some(IdMismatch { field, first, second }) = self.find_late_mismatch(first, &late) {
            let message = format!("ran again after its undo: `{field}` was {first}, then {second}");
            self.record_violation(step, message);
        }
    }

    /// Returns whether the response contains an id: either a `Location` header, or a field that
    /// `compare_ids` reports once all digits of the body are altered.
    fn has_id(&self, response: &ObservedResponse) -> bool {
        let other =
            |byte: &u8| if byte.is_ascii_digit() { b'1' + (byte - b'0') % 9 } else { *byte };
        let other: Vec<u8> = response.body.iter().map(other).collect();
        response.location.is_some() || (self.compare_ids)(&response.body, &other).is_some()
    }

    /// Returns an id that differs between two successful responses.
    fn find_mismatch(
        &self,
        first: &ObservedResponse,
        second: &ObservedResponse,
    ) -> Option<IdMismatch> {
        if !second.is_done() {
            return None;
        }
        let location = || {
            let (first, second) = (first.location.clone()?, second.location.clone()?);
            (first != second).then(|| IdMismatch { field: "Location".to_owned(), first, second })
        };
        (self.compare_ids)(&first.body, &second.body).or_else(location)
    }

    /// Like `find_mismatch`, for a request that arrived after its undo. A response that differs in
    /// more than the id signals that the step had no effect.
    fn find_late_mismatch(
        &self,
        first: &ObservedResponse,
        late: &ObservedResponse,
    ) -> Option<IdMismatch> {
        let text =
            |response: &ObservedResponse| String::from_utf8_lossy(&response.body).into_owned();
        let is_same = |mismatch: &IdMismatch| {
            text(late).replace(&mismatch.second, &mismatch.first) == text(first)
        };
        self.find_mismatch(first, late).filter(is_same)
    }

    fn record_violation(&mut self, step: &SagaStep, message: String) {
        self.report.violations.push((step.name.clone(), message));
    }

    async fn send(
        &mut self,
        id: &str,
        step: usize,
        direction: StepDirection,
        to: &Listener,
    ) -> ObservedResponse {
        let mut attempt = 1;
        loop {
            let request = StepRequest { step, direction, attempt };
            self.request_count += 1;
            let call = step_call::build_request(
                id,
                &self.record,
                request,
                Revision::new(self.request_count),
            );
            let response = (self.transport)(Arc::clone(&self.app), to.clone(), call).await;
            let (location, body) = match &response {
                CallOutcome::Response { location, body: CallBody::Complete(body), .. } => {
                    (location.clone(), body.clone())
                }
                _ => Default::default(),
            };
            let result = step_call::parse_response(request, to, response);
            match result.outcome {
                StepOutcome::Unavailable | StepOutcome::InProgress { .. }
                    if attempt < MAX_ATTEMPTS =>
                {
                    tokio::time::sleep(RETRY_DELAY).await;
                    attempt += 1;
                }
                _ => return ObservedResponse { result, location, body },
            }
        }
    }
}
