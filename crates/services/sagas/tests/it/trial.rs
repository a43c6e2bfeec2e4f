//! Services that are safe to repeat, and others.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};

use serde_json::value::RawValue;
use serde_json::{Value, json};
use synod_caller::{CallBody, CallOutcome, ServiceRequest};
use synod_manifest::{ManifestOptions, parse};
use synod_sagas::{Names, Post, Tried, try_out};
use synod_spec::Listener;

/// What a service gets wrong.
#[derive(Clone, Copy, PartialEq)]
enum Flaw {
    /// It makes a thing for each request.
    Doubles,
    /// It forgets what was undone, and does it when it comes late.
    Forgets,
    /// It makes a thing for each request, and says where in a header.
    Moves,
    None,
    /// It knows a request again, and refuses it.
    Refuses,
    /// It undoes only what it has done.
    Strict,
}

/// A service that keeps what it did for whom. `None` is undone.
struct Service {
    flaw: Flaw,
    made: u64,
    done: BTreeMap<String, Option<u64>>,
    /// The sagas that have passed their pivot.
    told: Vec<String>,
}

impl Service {
    fn answer(&mut self, to: &Listener, call: &ServiceRequest) -> (u16, Option<String>, Value) {
        let saga = call.headers["synod-saga"].to_str().unwrap().to_owned();
        let known = self.done.get(&saga).copied();
        if to.path == "/tell" {
            self.told.push(saga);
            return (204, None, Value::Null);
        }
        if to.path == "/undo" {
            // What is confirmed can't be cancelled.
            if self.told.contains(&saga) {
                return (409, None, json!("it is too late"));
            }
            if self.flaw == Flaw::Strict && known.flatten().is_none() {
                return (404, None, json!("there is none"));
            }
            if self.flaw == Flaw::Forgets {
                self.done.remove(&saga);
            } else {
                self.done.insert(saga, None);
            }
            return (204, None, Value::Null);
        }
        let is_new = matches!(self.flaw, Flaw::Doubles | Flaw::Moves) || known.is_none();
        match known.filter(|_| !is_new) {
            Some(_) if self.flaw == Flaw::Refuses => {
                return (409, None, json!("it is there already"));
            }
            Some(None) => return (200, None, json!({ "id": 0, "state": "undone" })),
            Some(Some(id)) => return (200, None, json!({ "id": id, "state": "done" })),
            None => self.made += 1,
        }
        self.done.insert(saga, Some(self.made));
        match self.flaw {
            Flaw::Moves => (201, Some(format!("/things/{}", self.made)), json!("made")),
            _ => (201, None, json!({ "id": self.made, "state": "done" })),
        }
    }
}

fn differ(first: &[u8], second: &[u8]) -> Option<Names> {
    let id = |body| serde_json::from_slice::<Value>(body).ok()?.get("id").map(Value::to_string);
    let (first, second) = (id(first)?, id(second)?);
    (first != second).then(|| Names { field: "id".into(), first, second })
}

async fn tried(flaw: Flaw) -> Tried {
    let text = "app = 'shop'\nservice.bank = { run = 'x', ports.http = 'auto' }\n[saga.pay]\ndeadline = '2h'\nsteps = [\n\
        { name = 'pay', call = 'bank:/do', undo = 'bank:/undo' }, { name = 'wait', sleep = '1h' },\n\
        { name = 'tell', call = 'bank:/tell', pivot = true } ]";
    let app = parse(text, Path::new("/app.toml"), &ManifestOptions::default()).expect("a manifest");
    let service = Mutex::new(Service { flaw, made: 0, done: BTreeMap::new(), told: Vec::new() });
    let post: Post = Arc::new(move |_, to, call| {
        let (status, location, body) = service.lock().unwrap().answer(&to, &call);
        let text = if body.is_null() { String::new() } else { body.to_string() };
        let body = CallBody::Complete(text.into());
        Box::pin(async move { CallOutcome::Response { status, retry_after: None, location, body } })
    });
    try_out("shop", app.sagas["pay"].clone(), RawValue::NULL.to_owned(), post, differ).await
}

#[tokio::test]
async fn steps_that_do_harm_are_named() {
    assert_eq!(tried(Flaw::None).await, Tried { unseen: vec!["tell".into()], ..Tried::default() });
    for (flaw, expect) in [
        (
            Flaw::Doubles,
            &["done twice: `id` was 1, then 2", "undone before", "again after its undo"][..],
        ),
        (Flaw::Forgets, &["undone before", "again after its undo: `id` was 1, then 3"]),
        (
            Flaw::Moves,
            &[
                "done twice: `Location` was /things/1, then /things/2",
                "undone before",
                "again after",
            ],
        ),
        (Flaw::Refuses, &["asked for again: answered 409: \"it is there already\""]),
        (Flaw::Strict, &["never done: answered 404", "undone twice: answered 404"]),
    ] {
        let Tried { harms, failed, .. } = tried(flaw).await;
        assert_eq!((harms.len(), failed), (expect.len(), None), "{harms:?}");
        for ((step, how), expect) in harms.iter().zip(expect) {
            assert!(step == "pay" && how.contains(expect), "{how:?} has no {expect:?}");
        }
    }
}
