//! Builds the HTTP requests that do and undo steps, and interprets the responses.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use serde_json::value::{RawValue, to_raw_value};
use synod_caller::{CallBody, CallOutcome, HOLD_MS_HEADER, ServiceClient, ServiceRequest};
use synod_saga::{SagaPlan, StepDirection, StepOutcome, StepRequest};
use synod_spec::Listener;
use synod_store::{BoxFuture, Revision};

use crate::record::SagaRecord;

/// The size limit of a stored response. Services must store larger data elsewhere and return a
/// reference.
pub(crate) const MAX_RESPONSE_BYTES: usize = 64 << 10;
const MAX_REASON_CHARS: usize = 300;

/// Sends a request to a service of the named app.
pub type StepTransport = Arc<
    dyn Fn(Arc<str>, Listener, ServiceRequest) -> BoxFuture<'static, CallOutcome> + Send + Sync,
>;

/// Returns a transport that sends requests over HTTP.
#[must_use]
pub fn http_transport(client: ServiceClient) -> StepTransport {
    Arc::new(move |app, to, mut call| {
        let client = client.clone();
        client.identify(&app, &call.caller, &mut call.headers);
        Box::pin(async move { client.post(client.address(&app, &to), &to, call).await })
    })
}

/// The result of one attempt to do or undo a step.
#[derive(Clone, Debug)]
pub(crate) struct StepResult {
    pub(crate) step: usize,
    pub(crate) direction: StepDirection,
    pub(crate) outcome: StepOutcome,
    /// The response body, on success.
    pub(crate) response: Option<Box<RawValue>>,
    /// The failure message, or the reason that the response was dropped.
    pub(crate) reason: Option<String>,
    /// The position of the event that completed the step.
    pub(crate) event: Option<u64>,
}

impl StepResult {
    /// Creates a successful result. An oversized response is dropped.
    pub(crate) fn done(
        step: usize,
        direction: StepDirection,
        response: Option<Box<RawValue>>,
    ) -> Self {
        let is_long =
            response.as_ref().is_some_and(|response| response.get().len() > MAX_RESPONSE_BYTES);
        let result = Self {
            step,
            direction,
            outcome: StepOutcome::Done,
            response,
            reason: None,
            event: None,
        };
        if is_long { result.drop_oversized_response() } else { result }
    }

    fn drop_oversized_response(self) -> Self {
        self.without_response(&format!("the response exceeds {} KiB", MAX_RESPONSE_BYTES >> 10))
    }

    /// Drops the response and records the cause.
    pub(crate) fn without_response(self, cause: &str) -> Self {
        let reason = format!("{cause}, so later steps do not receive it");
        Self { response: None, reason: Some(reason), ..self }
    }

    pub(crate) fn failed(
        step: usize,
        direction: StepDirection,
        outcome: StepOutcome,
        reason: &str,
    ) -> Self {
        let reason = reason.chars().take(MAX_REASON_CHARS).collect();
        Self { step, direction, outcome, response: None, reason: Some(reason), event: None }
    }
}

/// Builds the HTTP request for a step. `fence` is the fencing token, which increases with each
/// write of the saga.
pub(crate) fn build_request(
    id: &str,
    record: &SagaRecord,
    request: StepRequest,
    fence: Revision,
) -> ServiceRequest {
    let step = &record.definition.spec.steps[request.step];
    let suffix = if request.direction == StepDirection::Undo { "/undo" } else { "" };
    let text = |text: String| HeaderValue::try_from(text).expect("ids and names are ASCII");
    let mut headers = HeaderMap::with_capacity(8);
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert("idempotency-key", text(format!("{id}/{}{suffix}", step.name)));
    headers.insert("synod-saga", text(id.to_owned()));
    headers.insert("synod-step", text(step.name.clone()));
    headers.insert("synod-attempt", HeaderValue::from(request.attempt));
    headers.insert("synod-fence", HeaderValue::from(fence.get()));
    // The gateway must not hold the request. The orchestrator waits itself, and so knows that
    // nothing was delivered.
    headers.insert(HOLD_MS_HEADER, HeaderValue::from(0_u32));
    let is_included = related_steps(&record.definition.plan, request);
    let (body, timeout, max_response_bytes) =
        (encode_body(record, |step| is_included[step]), step.timeout, MAX_RESPONSE_BYTES);
    ServiceRequest {
        caller: format!("saga.{}", record.definition.spec.name),
        headers,
        body: body.into(),
        timeout,
        response_bytes_max: max_response_bytes,
        trace: None,
    }
}

/// Returns for each step whether the request includes its response: the step's dependencies and,
/// for an undo, also the step and its dependents. Parallel steps are excluded because they may
/// finish between two attempts, which share an idempotency key and must have the same body.
fn related_steps(plan: &SagaPlan, StepRequest { step, direction, .. }: StepRequest) -> Vec<bool> {
    let mut related = vec![false; plan.steps.len()];
    related[step] = true;
    if direction == StepDirection::Undo {
        for later in step + 1..plan.steps.len() {
            related[later] = plan.steps[later].after.iter().any(|dependency| related[*dependency]);
        }
    }
    for earlier in (0..=step).rev() {
        if related[earlier] {
            plan.steps[earlier].after.iter().for_each(|dependency| related[*dependency] = true);
        }
    }
    related[step] = direction == StepDirection::Undo;
    related
}

/// Encodes the saga's input and the included responses as `{"input":…,"steps":{"reserve":…}}`.
pub(crate) fn encode_body(record: &SagaRecord, is_included: impl Fn(usize) -> bool) -> Vec<u8> {
    let responses = encode_responses(record, is_included);
    [br#"{"input":"#, record.input.get().as_bytes(), br#","steps":"#, &responses, b"}"].concat()
}

/// Encodes the parent saga's responses, then the included ones, as a JSON object keyed by step
/// name.
pub(crate) fn encode_responses(
    SagaRecord { definition, parent_responses, details, .. }: &SagaRecord,
    is_included: impl Fn(usize) -> bool,
) -> Vec<u8> {
    let mut responses = parent_responses
        .as_ref()
        .map_or_else(|| b"{}".to_vec(), |parent_responses| parent_responses.get().into());
    responses.pop();
    let steps = definition.spec.steps.iter().zip(details).enumerate();
    let steps = steps.filter_map(|(index, step)| is_included(index).then_some(step));
    for (step, response) in
        steps.filter_map(|(step, details)| Some((step, details.response.as_ref()?)))
    {
        responses.extend_from_slice(if responses.len() == 1 { b"\"" } else { b",\"" });
        responses.extend_from_slice(step.name.as_bytes());
        responses.extend_from_slice(b"\":");
        responses.extend_from_slice(response.get().as_bytes());
    }
    responses.push(b'}');
    responses
}

/// Interprets a response: 2xx is done, most of 4xx is refused, and other statuses leave the outcome
/// open.
pub(crate) fn parse_response(
    request: StepRequest,
    to: &Listener,
    response: CallOutcome,
) -> StepResult {
    let StepRequest { step, direction, .. } = request;
    let unknown = |retry_after| StepOutcome::Unknown { retry_after };
    let (status, retry_after, location, body) = match response {
        CallOutcome::Unavailable { reason } => {
            return StepResult::failed(step, direction, StepOutcome::Unavailable, &reason);
        }
        CallOutcome::ConnectionFailed { reason } | CallOutcome::TimedOut { reason } => {
            return StepResult::failed(step, direction, unknown(None), &reason);
        }
        CallOutcome::Response { status, retry_after, location, body } => {
            (status, retry_after, location, body)
        }
    };
    match (status, &body) {
        (200..=299, CallBody::Complete(bytes)) => {
            return StepResult::done(step, direction, body_to_json(bytes));
        }
        (200..=299, CallBody::TooLong) => {
            return StepResult::done(step, direction, None).drop_oversized_response();
        }
        _ => {}
    }
    let outcome = match outcome_for_status(status, retry_after) {
        StepOutcome::Refused if is_final(&body) => StepOutcome::RefusedFinally,
        outcome => outcome,
    };
    let redirect = location.filter(|_| (300..400).contains(&status));
    let redirect =
        redirect.map(|target| format!("sagas do not follow redirects; redirected to {target}"));
    let text = match redirect.unwrap_or_else(|| body.summary(status, to)) {
        text if text.is_empty() => format!("answered {status}"),
        text => format!("answered {status}: {text}"),
    };
    StepResult::failed(step, direction, outcome, &text)
}

/// Whether the body is a JSON object with `"final": true`.
fn is_final(body: &CallBody) -> bool {
    let CallBody::Complete(bytes) = body else { return false };
    serde_json::from_slice::<serde_json::Value>(bytes).is_ok_and(|json| json["final"] == true)
}

fn outcome_for_status(status: u16, retry_after: Option<Duration>) -> StepOutcome {
    match status {
        425 => StepOutcome::InProgress { retry_after },
        401 | 403 | 408 | 429 => StepOutcome::Unknown { retry_after },
        400..=499 => StepOutcome::Refused,
        _ => StepOutcome::Unknown { retry_after },
    }
}

/// Converts a response body for later steps. Text that is not JSON becomes a JSON string.
fn body_to_json(bytes: &Bytes) -> Option<Box<RawValue>> {
    if bytes.trim_ascii().is_empty() {
        return None;
    }
    let json = serde_json::from_slice::<Box<RawValue>>(bytes);
    Some(json.unwrap_or_else(|_| {
        to_raw_value(&String::from_utf8_lossy(bytes)).expect("a string serializes to JSON")
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_status_to_outcome() {
        let retry_after = Some(Duration::from_secs(9));
        let to = Listener { service: "pay".into(), port: "http".into(), path: "/charges".into() };
        let request = StepRequest { step: 0, direction: StepDirection::Do, attempt: 1 };
        let parse = |status, body: &'static [u8]| {
            let body = CallBody::Complete(body.into());
            parse_response(
                request,
                &to,
                CallOutcome::Response { status, retry_after, location: None, body },
            )
        };
        let unknown = StepOutcome::Unknown { retry_after };
        for (status, expected) in [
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
            assert_eq!(parse(status, b"").outcome, expected, "{status}");
        }
        let response = |body| parse(200, body).response.map(|response| response.get().to_owned());
        assert_eq!(
            response(br#"{"wei":123456789012345678901234}"#).unwrap(),
            r#"{"wei":123456789012345678901234}"#
        );
        assert_eq!((response(b"ok").unwrap().as_str(), response(b" ")), ("\"ok\"", None));
        let reason = parse(404, b"").reason.unwrap();
        assert_eq!(reason, "answered 404: does pay accept POST /charges?");
        let (location, body) = (Some("/charges/".to_owned()), CallBody::Incomplete);
        let moved = parse_response(
            request,
            &to,
            CallOutcome::Response { status: 308, retry_after, location, body },
        );
        assert!(moved.reason.unwrap().ends_with("redirected to /charges/"));
        let ok_response =
            |body| CallOutcome::Response { status: 200, retry_after, location: None, body };
        // The step is done, although later steps do not receive its response.
        let long = ok_response(CallBody::TooLong);
        assert_eq!(parse_response(request, &to, long).outcome, StepOutcome::Done);
        let broken = ok_response(CallBody::Incomplete);
        assert_eq!(parse_response(request, &to, broken).outcome, unknown);
    }
}
