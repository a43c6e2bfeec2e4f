//! Asks services to do and undo steps, and says what came of it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use serde_json::value::{RawValue, to_raw_value};
use synod_caller::{CallBody, CallOutcome, HOLD_MS, ServiceClient, ServiceRequest};
use synod_saga::{SagaPlan, StepDirection, StepOutcome, StepRequest};
use synod_spec::Listener;
use synod_store::{BoxFuture, Revision};

use crate::record::Record;

/// The most that is kept of an answer. What has more is kept elsewhere, and named in the answer.
pub(crate) const ANSWER_BYTES: usize = 64 << 10;
const REASON_CHARS: usize = 300;

/// Asks a service of an app.
pub type Post = Arc<
    dyn Fn(Arc<str>, Listener, ServiceRequest) -> BoxFuture<'static, CallOutcome> + Send + Sync,
>;

/// Asks services by HTTP.
#[must_use]
pub fn by_http(caller: ServiceClient) -> Post {
    Arc::new(move |app, to, call| {
        let caller = caller.clone();
        Box::pin(async move { caller.post(caller.address(&app, &to), &to, call).await })
    })
}

/// What was heard of a step.
#[derive(Clone, Debug)]
pub(crate) struct Heard {
    pub(crate) step: usize,
    pub(crate) way: StepDirection,
    pub(crate) outcome: StepOutcome,
    /// What was answered when it was done.
    pub(crate) answer: Option<Box<RawValue>>,
    /// Why it was not.
    pub(crate) reason: Option<String>,
    /// The position of the event that did it.
    pub(crate) event: Option<u64>,
}

impl Heard {
    /// It is done, also when later steps can't be told what was answered.
    pub(crate) fn done(step: usize, way: StepDirection, answer: Option<Box<RawValue>>) -> Self {
        let is_long = answer.as_ref().is_some_and(|answer| answer.get().len() > ANSWER_BYTES);
        let heard =
            Self { step, way, outcome: StepOutcome::Done, answer, reason: None, event: None };
        if is_long { heard.too_long() } else { heard }
    }

    fn too_long(self) -> Self {
        self.without_answer(&format!("its answer has more than {} KiB", ANSWER_BYTES >> 10))
    }

    /// The same for one whose answer is too long to be kept.
    pub(crate) fn without_answer(self, why: &str) -> Self {
        let reason = format!("{why}, and later steps don't get it");
        Self { answer: None, reason: Some(reason), ..self }
    }

    pub(crate) fn not_done(
        step: usize,
        way: StepDirection,
        outcome: StepOutcome,
        reason: &str,
    ) -> Self {
        let reason = reason.chars().take(REASON_CHARS).collect();
        Self { step, way, outcome, answer: None, reason: Some(reason), event: None }
    }
}

/// What a service is asked. `fence` grows with everything that is stored of the saga.
pub(crate) fn call(id: &str, record: &Record, ask: StepRequest, fence: Revision) -> ServiceRequest {
    let step = &record.definition.spec.steps[ask.step];
    let way = if ask.direction == StepDirection::Undo { "/undo" } else { "" };
    let text = |text: String| HeaderValue::try_from(text).expect("ids and names are ASCII");
    let mut headers = HeaderMap::with_capacity(8);
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert("idempotency-key", text(format!("{id}/{}{way}", step.name)));
    headers.insert("synod-saga", text(id.to_owned()));
    headers.insert("synod-step", text(step.name.clone()));
    headers.insert("synod-attempt", HeaderValue::from(ask.attempt));
    headers.insert("synod-fence", HeaderValue::from(fence.get()));
    // The conductor waits for a service itself, and meanwhile knows that nothing was done.
    headers.insert(HOLD_MS, HeaderValue::from(0_u32));
    let is_told = related(&record.definition.plan, ask);
    let (body, timeout, answer_max) =
        (body(record, |step| is_told[step]), step.timeout, ANSWER_BYTES);
    ServiceRequest { headers, body: body.into(), timeout, response_max: answer_max }
}

/// Whose answers a request has: of the steps that it waits for, and an undo also of its own and of those that waited
/// for that. Steps beside it may answer between two attempts, which have one idempotency key and so must have one body.
fn related(plan: &SagaPlan, StepRequest { step, direction: way, .. }: StepRequest) -> Vec<bool> {
    let mut related = vec![false; plan.steps.len()];
    related[step] = true;
    if way == StepDirection::Undo {
        for later in step + 1..plan.steps.len() {
            related[later] = plan.steps[later].after.iter().any(|before| related[*before]);
        }
    }
    for earlier in (0..=step).rev() {
        if related[earlier] {
            plan.steps[earlier].after.iter().for_each(|before| related[*before] = true);
        }
    }
    related[step] = way == StepDirection::Undo;
    related
}

/// `{"input":…,"steps":{"reserve":…}}`: what the saga was given, and what these steps answered.
pub(crate) fn body(record: &Record, is_told: impl Fn(usize) -> bool) -> Vec<u8> {
    let answers = answers(record, is_told);
    [br#"{"input":"#, record.input.get().as_bytes(), br#","steps":"#, &answers, b"}"].concat()
}

/// What these steps answered, an object by their names. Those of a saga come after those of the one that began it.
pub(crate) fn answers(
    Record { definition, above, told, .. }: &Record,
    is_told: impl Fn(usize) -> bool,
) -> Vec<u8> {
    let mut answers = above.as_ref().map_or_else(|| b"{}".to_vec(), |above| above.get().into());
    answers.pop();
    let steps = definition.spec.steps.iter().zip(told).enumerate();
    let steps = steps.filter_map(|(number, step)| is_told(number).then_some(step));
    for (step, answer) in steps.filter_map(|(step, told)| Some((step, told.answer.as_ref()?))) {
        answers.extend_from_slice(if answers.len() == 1 { b"\"" } else { b",\"" });
        answers.extend_from_slice(step.name.as_bytes());
        answers.extend_from_slice(b"\":");
        answers.extend_from_slice(answer.get().as_bytes());
    }
    answers.push(b'}');
    answers
}

/// What an answer means. 2xx is done, and most of 4xx refused; anything else may be done or not.
pub(crate) fn heard(ask: StepRequest, to: &Listener, answer: CallOutcome) -> Heard {
    let StepRequest { step, direction: way, .. } = ask;
    let unknown = |retry_after| StepOutcome::Unknown { retry_after };
    let (status, retry_after, location, body) = match answer {
        CallOutcome::Unavailable { reason } => {
            return Heard::not_done(step, way, StepOutcome::Unavailable, &reason);
        }
        CallOutcome::ConnectionFailed { reason } | CallOutcome::TimedOut { reason } => {
            return Heard::not_done(step, way, unknown(None), &reason);
        }
        CallOutcome::Response { status, retry_after, location, body } => {
            (status, retry_after, location, body)
        }
    };
    match (status, &body) {
        (200..=299, CallBody::Complete(bytes)) => return Heard::done(step, way, value(bytes)),
        (200..=299, CallBody::TooLong) => return Heard::done(step, way, None).too_long(),
        _ => {}
    }
    let outcome = match outcome(status, retry_after) {
        StepOutcome::Refused if is_final(&body) => StepOutcome::RefusedFinally,
        outcome => outcome,
    };
    let moved = location.filter(|_| (300..400).contains(&status));
    let moved = moved.map(|place| format!("sagas follow no redirect, and this one is to {place}"));
    let text = match moved.unwrap_or_else(|| body.summary(status, to)) {
        text if text.is_empty() => format!("answered {status}"),
        text => format!("answered {status}: {text}"),
    };
    Heard::not_done(step, way, outcome, &text)
}

/// Whether the body is a JSON object with `"final": true`.
fn is_final(body: &CallBody) -> bool {
    let CallBody::Complete(bytes) = body else { return false };
    serde_json::from_slice::<serde_json::Value>(bytes).is_ok_and(|json| json["final"] == true)
}

fn outcome(status: u16, retry_after: Option<Duration>) -> StepOutcome {
    match status {
        425 => StepOutcome::InProgress { retry_after },
        401 | 403 | 408 | 429 => StepOutcome::Unknown { retry_after },
        400..=499 => StepOutcome::Refused,
        _ => StepOutcome::Unknown { retry_after },
    }
}

/// An answer as later steps get it: JSON as it is, other text as a string.
fn value(bytes: &Bytes) -> Option<Box<RawValue>> {
    if bytes.trim_ascii().is_empty() {
        return None;
    }
    let json = serde_json::from_slice::<Box<RawValue>>(bytes);
    Some(json.unwrap_or_else(|_| {
        to_raw_value(&String::from_utf8_lossy(bytes)).expect("text has a JSON form")
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_says_what_became_of_a_step() {
        let retry_after = Some(Duration::from_secs(9));
        let to = Listener { service: "pay".into(), port: "http".into(), path: "/charges".into() };
        let ask = StepRequest { step: 0, direction: StepDirection::Do, attempt: 1 };
        let of = |status, body: &'static [u8]| {
            let body = CallBody::Complete(body.into());
            heard(ask, &to, CallOutcome::Response { status, retry_after, location: None, body })
        };
        let unknown = StepOutcome::Unknown { retry_after };
        for (status, expect) in [
            (200, StepOutcome::Done),
            (204, StepOutcome::Done),
            (303, unknown),
            (400, StepOutcome::Refused),
            (401, unknown),
            (402, StepOutcome::Refused),
            (403, unknown),
            (404, StepOutcome::Refused),
            (408, unknown),
            (409, StepOutcome::Refused),
            (425, StepOutcome::InProgress { retry_after }),
            (429, unknown),
            (500, unknown),
            (503, unknown),
        ] {
            assert_eq!(of(status, b"").outcome, expect, "{status}");
        }
        let answer = |body| of(200, body).answer.map(|answer| answer.get().to_owned());
        assert_eq!(
            answer(br#"{"wei":123456789012345678901234}"#).unwrap(),
            r#"{"wei":123456789012345678901234}"#
        );
        assert_eq!((answer(b"ok").unwrap().as_str(), answer(b" ")), ("\"ok\"", None));
        let reason = of(404, b"").reason.unwrap();
        assert_eq!(reason, "answered 404: does pay take POST /charges?");
        let (location, body) = (Some("/charges/".to_owned()), CallBody::Incomplete);
        let moved =
            heard(ask, &to, CallOutcome::Response { status: 308, retry_after, location, body });
        assert!(moved.reason.unwrap().ends_with("this one is to /charges/"));
        let answered =
            |body| CallOutcome::Response { status: 200, retry_after, location: None, body };
        // Done it is, though nobody can tell later steps what it said.
        let long = answered(CallBody::TooLong);
        assert_eq!(heard(ask, &to, long).outcome, StepOutcome::Done);
        let broken = answered(CallBody::Incomplete);
        assert_eq!(heard(ask, &to, broken).outcome, unknown);
    }
}
