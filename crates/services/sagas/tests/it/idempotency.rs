//! The idempotency check, against correct and buggy services.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};

use serde_json::value::RawValue;
use serde_json::{Value, json};
use synod_caller::{CallBody, CallOutcome, ServiceRequest};
use synod_manifest::{ManifestOptions, parse};
use synod_sagas::{IdMismatch, IdempotencyReport, StepTransport, check_idempotency};
use synod_spec::Listener;

#[derive(Clone, Copy, PartialEq)]
enum ServiceBug {
    /// Creates a new resource for each request.
    Duplicates,
    /// Keeps no record of an undo, so a late request takes effect.
    ForgetsUndo,
    /// Creates a new resource for each request, and returns its id in `Location`.
    DuplicatesWithLocation,
    None,
    RefusesRepeat,
    /// Rejects the undo of a step that is not in effect.
    StrictUndo,
}

/// A service that records the resource it created for each saga. `None` means undone.
struct FakeBank {
    bug: ServiceBug,
    last_id: u64,
    resources: BTreeMap<String, Option<u64>>,
    /// The sagas that have passed their pivot.
    confirmed: Vec<String>,
}

impl FakeBank {
    fn handle(&mut self, to: &Listener, call: &ServiceRequest) -> (u16, Option<String>, Value) {
        let saga = call.headers["synod-saga"].to_str().unwrap().to_owned();
        let known = self.resources.get(&saga).copied();
        if to.path == "/tell" {
            self.confirmed.push(saga);
            return (204, None, Value::Null);
        }
        if to.path == "/undo" {
            // A confirmed payment cannot be undone.
            if self.confirmed.contains(&saga) {
                return (409, None, json!("it is too late"));
            }
            if self.bug == ServiceBug::StrictUndo && known.flatten().is_none() {
                return (404, None, json!("there is none"));
            }
            if self.bug == ServiceBug::ForgetsUndo {
                self.resources.remove(&saga);
            } else {
                self.resources.insert(saga, None);
            }
            return (204, None, Value::Null);
        }
        let is_new =
            matches!(self.bug, ServiceBug::Duplicates | ServiceBug::DuplicatesWithLocation)
                || known.is_none();
        match known.filter(|_| !is_new) {
            Some(_) if self.bug == ServiceBug::RefusesRepeat => {
                return (409, None, json!("it is there already"));
            }
            Some(None) => return (200, None, json!({ "id": 0, "state": "undone" })),
            Some(Some(id)) => return (200, None, json!({ "id": id, "state": "done" })),
            None => self.last_id += 1,
        }
        self.resources.insert(saga, Some(self.last_id));
        match self.bug {
            ServiceBug::DuplicatesWithLocation => {
                (201, Some(format!("/things/{}", self.last_id)), json!("made"))
            }
            _ => (201, None, json!({ "id": self.last_id, "state": "done" })),
        }
    }
}

fn compare_ids(first: &[u8], second: &[u8]) -> Option<IdMismatch> {
    let id = |body| serde_json::from_slice::<Value>(body).ok()?.get("id").map(Value::to_string);
    let (first, second) = (id(first)?, id(second)?);
    (first != second).then(|| IdMismatch { field: "id".into(), first, second })
}

async fn run_check(bug: ServiceBug) -> IdempotencyReport {
    let text = "app = 'shop'\nservice.bank = { run = 'x', ports.http = 'auto' }\n[saga.pay]\ndeadline = '2h'\nsteps = [\n\
        { name = 'pay', call = 'bank:/do', undo = 'bank:/undo' }, { name = 'wait', sleep = '1h' },\n\
        { name = 'tell', call = 'bank:/tell', pivot = true } ]";
    let app = parse(text, Path::new("/app.toml"), &ManifestOptions::default())
        .expect("the manifest is valid");
    let service =
        Mutex::new(FakeBank { bug, last_id: 0, resources: BTreeMap::new(), confirmed: Vec::new() });
    let transport: StepTransport = Arc::new(move |_, to, call| {
        let (status, location, body) = service.lock().unwrap().handle(&to, &call);
        let text = if body.is_null() { String::new() } else { body.to_string() };
        let body = CallBody::Complete(text.into());
        Box::pin(async move { CallOutcome::Response { status, retry_after: None, location, body } })
    });
    check_idempotency(
        "shop",
        app.sagas["pay"].clone(),
        RawValue::NULL.to_owned(),
        transport,
        compare_ids,
    )
    .await
}

#[tokio::test]
async fn reports_non_idempotent_steps() {
    assert_eq!(
        run_check(ServiceBug::None).await,
        IdempotencyReport { steps_without_id: vec!["tell".into()], ..IdempotencyReport::default() }
    );
    for (bug, expected) in [
        (
            ServiceBug::Duplicates,
            &["done twice: `id` was 1, then 2", "undo arrived first", "again after its undo"][..],
        ),
        (
            ServiceBug::ForgetsUndo,
            &["undo arrived first", "again after its undo: `id` was 1, then 3"],
        ),
        (
            ServiceBug::DuplicatesWithLocation,
            &[
                "done twice: `Location` was /things/1, then /things/2",
                "undo arrived first",
                "again after",
            ],
        ),
        (
            ServiceBug::RefusesRepeat,
            &["fails when repeated: answered 409: \"it is there already\""],
        ),
        (ServiceBug::StrictUndo, &["never done: answered 404", "undone twice: answered 404"]),
    ] {
        let IdempotencyReport { violations, failed_step: failed, .. } = run_check(bug).await;
        assert_eq!((violations.len(), failed), (expected.len(), None), "{violations:?}");
        for ((step, message), expected) in violations.iter().zip(expected) {
            assert!(
                step == "pay" && message.contains(expected),
                "{message:?} does not contain {expected:?}"
            );
        }
    }
}
