//! The JSON form of a diagnosed problem, for `synod why` and `synod ps`.

use serde::Serialize;
use synod_diagnosis::{Cause, Reason};

#[derive(Serialize)]
pub(crate) struct CauseJson<'a> {
    app: &'a Option<String>,
    service: &'a Option<String>,
    rule: &'a str,
    wrong: &'a str,
    why: Vec<ReasonJson<'a>>,
    remedy: &'a str,
}

#[derive(Serialize)]
struct ReasonJson<'a> {
    text: &'a str,
    at_ms: Option<u64>,
    command: Option<&'a str>,
}

pub(crate) fn cause_to_json(cause: &Cause) -> CauseJson<'_> {
    let Cause { app, service, rule, problem, reasons, remedy } = cause;
    let reasons = reasons.iter().map(|Reason { text, at_ms, command }| ReasonJson {
        text,
        at_ms: *at_ms,
        command: command.as_deref(),
    });
    CauseJson { app, service, rule, wrong: problem, why: reasons.collect(), remedy }
}
