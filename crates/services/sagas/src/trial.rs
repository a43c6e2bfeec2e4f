//! What services make of a saga that goes wrong: a step is asked for twice, too late, and undone although it was never
//! done.
//!
//! All that happens to sagas after a lost answer. A service that does harm then does it seldom, and so nobody finds it by
//! running sagas. Answers tell of it: where two of them name two things, there are two.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::value::RawValue;
use synod_caller::{CallBody, CallOutcome};
use synod_saga::{StepDirection, StepOutcome, StepRequest};
use synod_spec::{Listener, SagaAction, SagaSpec, SagaStep};
use synod_store::{Position, Revision};

use crate::Post;
use crate::ask::{self, Heard};
use crate::clock::SagaClock;
use crate::definition::Definition;
use crate::id;
use crate::record::Record;

/// Who is busy or away is asked so often.
const ATTEMPTS: u32 = 60;
/// How long a service is left alone that is at work, or away.
const PAUSE: Duration = Duration::from_millis(500);

/// How the bodies of two answers name two things, if they do.
pub type Differ = fn(&[u8], &[u8]) -> Option<Names>;

/// Two things that two answers name in the same place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Names {
    /// Where, such as `charge.id`.
    pub field: String,
    pub first: String,
    pub second: String,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Tried {
    /// Steps that did harm, and how.
    pub harms: Vec<(String, String)>,
    /// Steps whose answers name nothing, so that nobody sees whether they were done twice.
    pub unseen: Vec<String>,
    /// The first step that could not be done even once, and why. Those after it were not tried.
    pub failed: Option<(String, String)>,
}

/// Tries the steps of a saga that call services. They take `input`, and really do what they do.
pub async fn try_out(
    app: &str,
    saga: SagaSpec,
    input: Box<RawValue>,
    post: Post,
    differ: Differ,
) -> Tried {
    let now_ms = synod_sys::clock::now_ms();
    let id = id::new(&saga.name, now_ms);
    let definition = Arc::new(Definition::new(saga, &BTreeMap::new()));
    let now = SagaClock::new(Arc::new(move || now_ms)).now();
    let record = Record::new(definition, input, Position::ZERO, now);
    let (app, asked, tried) = (app.into(), 0, Tried::default());
    let mut trial = Trial { app, post, differ, id, record, asked, tried };
    trial.run().await;
    trial.tried
}

struct Trial {
    app: Arc<str>,
    post: Post,
    differ: Differ,
    id: String,
    record: Record,
    /// How often anybody was asked.
    asked: u64,
    tried: Tried,
}

/// An answer, and what a saga makes of it.
struct Said {
    heard: Heard,
    location: Option<String>,
    body: Bytes,
}

impl Said {
    fn is_done(&self) -> bool {
        self.heard.outcome == StepOutcome::Done
    }

    fn reason(self) -> String {
        self.heard.reason.unwrap_or_default()
    }
}

impl Trial {
    /// No saga undoes a step past its pivot. So one stops there and is undone, and another one goes on to the end.
    async fn run(&mut self) {
        let definition = Arc::clone(&self.record.definition);
        let steps = &definition.spec.steps;
        let pivot = definition.plan.pivot().unwrap_or(steps.len());
        self.there_and_back(&steps[..pivot]).await;
        let calls_past =
            steps[pivot..].iter().any(|step| matches!(step.action, SagaAction::Call(_)));
        if calls_past && self.tried.failed.is_none() {
            self.id.push_str("-whole");
            self.record.told.iter_mut().for_each(|told| told.answer = None);
            self.go_through(steps, pivot).await;
        }
    }

    async fn go_through(&mut self, steps: &[SagaStep], pivot: usize) {
        for (number, step) in steps.iter().enumerate() {
            let SagaAction::Call(to) = &step.action else { continue };
            let first = self.ask(&self.id.clone(), number, StepDirection::Do, to).await;
            if !first.is_done() {
                self.tried.failed = Some((step.name.clone(), first.reason()));
                return;
            }
            if number >= pivot {
                self.repeat(number, step, to, &first).await;
            }
            self.record.told[number].answer = first.heard.answer;
        }
    }

    async fn there_and_back(&mut self, steps: &[SagaStep]) {
        let mut done = Vec::new();
        for (number, step) in steps.iter().enumerate() {
            let SagaAction::Call(to) = &step.action else { continue };
            let first = self.ask(&self.id.clone(), number, StepDirection::Do, to).await;
            if !first.is_done() {
                self.tried.failed = Some((step.name.clone(), first.reason()));
                break;
            }
            self.repeat(number, step, to, &first).await;
            if let Some(undo) = &step.undo {
                self.undo_early(number, step, [to, undo], &first).await;
            }
            self.record.told[number].answer.clone_from(&first.heard.answer);
            done.push((number, step, to, first));
        }
        for (number, step, to, first) in done.into_iter().rev() {
            if let Some(undo) = &step.undo {
                self.undo(number, step, [to, undo], &first).await;
            }
        }
    }

    /// A step whose answer was lost is asked for again.
    async fn repeat(&mut self, number: usize, step: &SagaStep, to: &Listener, first: &Said) {
        if !self.names_something(first) {
            self.tried.unseen.push(step.name.clone());
        }
        let again = self.ask(&self.id.clone(), number, StepDirection::Do, to).await;
        if !again.is_done() {
            let reason = again.reason();
            self.harm(step, format!("was done, and fails when it is asked for again: {reason}"));
        } else if let Some(Names { field, first, second }) = self.differ(first, &again) {
            self.harm(step, format!("was done twice: `{field}` was {first}, then {second}"));
        }
    }

    /// Another saga undoes a step before the service has heard of it.
    async fn undo_early(
        &mut self,
        number: usize,
        step: &SagaStep,
        [to, undo]: [&Listener; 2],
        first: &Said,
    ) {
        let id = format!("{}-early", self.id);
        let undone = self.ask(&id, number, StepDirection::Undo, undo).await;
        if !undone.is_done() {
            let reason = undone.reason();
            return self.harm(step, format!("can't be undone when it was never done: {reason}"));
        }
        let late = self.ask(&id, number, StepDirection::Do, to).await;
        if let Some(Names { field, second, .. }) = self.differ_late(first, &late) {
            let what = format!(
                "is done although it was undone before it came: `{field}` is {second}; if it was not done, \
                 answer 409, or say so in another field"
            );
            self.harm(step, what);
        }
    }

    async fn undo(
        &mut self,
        number: usize,
        step: &SagaStep,
        [to, undo]: [&Listener; 2],
        first: &Said,
    ) {
        let id = self.id.clone();
        for when in ["can't be undone", "can't be undone twice"] {
            let undone = self.ask(&id, number, StepDirection::Undo, undo).await;
            if !undone.is_done() {
                let reason = undone.reason();
                return self.harm(step, format!("{when}: {reason}"));
            }
        }
        let late = self.ask(&id, number, StepDirection::Do, to).await;
        if let Some(Names { field, first, second }) = self.differ_late(first, &late) {
            let what =
                format!("is done again after its undo: `{field}` was {first}, then {second}");
            self.harm(step, what);
        }
    }

    /// Whether an answer with other digits would be taken for another thing.
    fn names_something(&self, said: &Said) -> bool {
        let other =
            |byte: &u8| if byte.is_ascii_digit() { b'1' + (byte - b'0') % 9 } else { *byte };
        let other: Vec<u8> = said.body.iter().map(other).collect();
        said.location.is_some() || (self.differ)(&said.body, &other).is_some()
    }

    /// How two answers, both of which say that it was done, name two things.
    fn differ(&self, first: &Said, second: &Said) -> Option<Names> {
        if !second.is_done() {
            return None;
        }
        let location = || {
            let (first, second) = (first.location.clone()?, second.location.clone()?);
            (first != second).then(|| Names { field: "Location".to_owned(), first, second })
        };
        (self.differ)(&first.body, &second.body).or_else(location)
    }

    /// The same for a step that comes after its undo. Who then names what was not done says something else about it.
    fn differ_late(&self, first: &Said, late: &Said) -> Option<Names> {
        let text = |said: &Said| String::from_utf8_lossy(&said.body).into_owned();
        let is_same =
            |names: &Names| text(late).replace(&names.second, &names.first) == text(first);
        self.differ(first, late).filter(is_same)
    }

    fn harm(&mut self, step: &SagaStep, how: String) {
        self.tried.harms.push((step.name.clone(), how));
    }

    async fn ask(&mut self, id: &str, step: usize, way: StepDirection, to: &Listener) -> Said {
        let mut attempt = 1;
        loop {
            let ask = StepRequest { step, direction: way, attempt };
            self.asked += 1;
            let call = ask::call(id, &self.record, ask, Revision::new(self.asked));
            let answer = (self.post)(Arc::clone(&self.app), to.clone(), call).await;
            let (location, body) = match &answer {
                CallOutcome::Response { location, body: CallBody::Complete(body), .. } => {
                    (location.clone(), body.clone())
                }
                _ => Default::default(),
            };
            let heard = ask::heard(ask, to, answer);
            match heard.outcome {
                StepOutcome::Unavailable | StepOutcome::InProgress { .. } if attempt < ATTEMPTS => {
                    tokio::time::sleep(PAUSE).await;
                    attempt += 1;
                }
                _ => return Said { heard, location, body },
            }
        }
    }
}
