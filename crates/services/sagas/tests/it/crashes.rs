//! Injects a fault at each write and request of the real orchestrator.
//!
//! A scenario is a saga with a list of request faults. It runs once for each daemon fault and each
//! injection point. In every run the saga must end, with either all of its steps in effect once, or
//! none.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::json;
use synod_caller::CallOutcome;
use synod_sagas::DecisionRequest;
use synod_testkit::{FaultyStore, WritePhase};

use crate::test_app::{PendingCall, SagaTestApp, nth_saga_write};

const SAGA_ID: &str = "story.1";

const CHAIN: &str = "[saga.story]\nsteps = [\n\
    { name = 'take', call = 'stock:/take', undo = 'stock:/take/undo' },\n\
    { name = 'pay', call = 'payment:/pay', undo = 'payment:/pay/undo' },\n\
    { name = 'ship', call = 'shipping:/ship', pivot = true },\n\
    { name = 'tell', publish = 'story.told' }]";
const PARALLEL: &str = "[saga.story]\nsteps = [{ name = 'boss', approval = 'May we?' },\n\
    { name = 'take', call = 'stock:/take', undo = 'stock:/take/undo', after = [] },\n\
    { name = 'ship', call = 'shipping:/ship', undo = 'shipping:/ship/undo', after = ['take'] },\n\
    { name = 'pay', call = 'payment:/pay', undo = 'payment:/pay/undo', after = ['take'] }]";
const NESTED: &str = "[saga.inner]\nsteps = [\n\
    { name = 'take', call = 'stock:/take', undo = 'stock:/take/undo' },\n\
    { name = 'ship', call = 'shipping:/ship', undo = 'shipping:/ship/undo' }]\n\
    [saga.story]\nsteps = [{ name = 'inner', saga = 'inner' },\n\
    { name = 'pay', call = 'payment:/pay', undo = 'payment:/pay/undo' }]";

#[derive(Clone, Copy, Debug)]
enum RequestFault {
    Unavailable,
    /// The service returns 425.
    InProgress,
    /// The request takes effect, but its response is lost.
    ResponseLost,
    /// This attempt is refused. The next one may succeed.
    Refused,
    /// The request arrives after the saga has ended.
    Delayed,
    /// The service returns 401.
    Unauthorized,
}

#[derive(Clone, Debug)]
enum DaemonFault {
    /// The daemon dies before or after a request takes effect.
    CrashAtCall(WritePhase),
    /// The daemon dies before or after a write.
    CrashAtWrite(WritePhase),
    /// An operator decides while a write is in flight.
    ConcurrentDecisions(WritePhase, Vec<DecisionRequest>),
    /// A write fails, or its response is lost.
    WriteFailure(WritePhase),
}

/// Services that follow `docs/apps/sagas.md`.
#[derive(Debug, Default)]
struct FakeServices {
    /// Faults for the first requests to these paths.
    faults: Vec<(&'static str, RequestFault)>,
    /// Whether each step is in effect. An undo is final.
    in_effect: BTreeMap<String, bool>,
    delayed: Vec<String>,
    log: Vec<String>,
}

impl FakeServices {
    fn apply(&mut self, path: &str) {
        match path.strip_suffix("/undo") {
            Some(step) => drop(self.in_effect.insert(step.to_owned(), false)),
            None => drop(self.in_effect.entry(path.to_owned()).or_insert(true)),
        }
    }

    fn serve(&mut self, request: PendingCall) {
        let path = request.to.path.clone();
        let index = self.faults.iter().position(|(known, _)| *known == path);
        let fault = index.map(|index| self.faults.remove(index).1);
        self.log.push(format!("{path} {fault:?}"));
        // A service that has done a step does not refuse it.
        let is_done = self.in_effect.get(&path) == Some(&true);
        match fault {
            Some(RequestFault::Unavailable) => {
                request.finish_with(CallOutcome::Unavailable { reason: "it is away".into() });
            }
            Some(RequestFault::InProgress) => request.respond(425, ""),
            Some(RequestFault::ResponseLost) => self.apply(&path),
            Some(RequestFault::Refused) if !is_done => request.respond(409, ""),
            Some(RequestFault::Delayed) => self.delayed.push(path),
            Some(RequestFault::Unauthorized) => request.respond(401, ""),
            Some(RequestFault::Refused) | None => {
                self.apply(&path);
                request.respond(200, "");
            }
        }
    }
}

/// Runs a scenario with a fault at the `nth` write or request. Returns false if the saga ends
/// before that point.
async fn run(
    manifest: &str,
    request_faults: &[(&'static str, RequestFault)],
    daemon_fault: &DaemonFault,
    nth: usize,
) -> bool {
    let store = FaultyStore::in_memory();
    let mut app = SagaTestApp::with_store(Arc::clone(&store) as _, manifest).await;
    let mut services = FakeServices { faults: request_faults.to_vec(), ..FakeServices::default() };
    app.start("story", "1", json!(1)).await.unwrap();
    let mut held_write = match *daemon_fault {
        DaemonFault::CrashAtCall(_) => {
            store.hold_txn(WritePhase::Before, nth_saga_write(usize::MAX))
        }
        DaemonFault::CrashAtWrite(phase)
        | DaemonFault::ConcurrentDecisions(phase, _)
        | DaemonFault::WriteFailure(phase) => store.hold_txn(phase, nth_saga_write(nth)),
    };
    let (mut is_injected, mut calls, mut idle_rounds) = (false, 0, 0);
    // The write of a daemon that died never returns.
    let mut _abandoned_write = None;
    let end = loop {
        let request = tokio::select! {
            biased;
            held = &mut held_write, if !is_injected => Err(held.expect("the store is alive")),
            request = app.try_next_request() => Ok(request),
        };
        match (request, daemon_fault) {
            (Err(held), DaemonFault::CrashAtWrite(_)) => {
                (is_injected, _abandoned_write) = (true, Some(held));
                app = SagaTestApp::restart(app.crash().await, manifest).await;
            }
            (Err(held), DaemonFault::ConcurrentDecisions(_, decisions)) => {
                is_injected = true;
                for decision in decisions {
                    // The decision may not apply at this point.
                    let _ = app.decide(SAGA_ID, decision.clone()).await;
                }
                held.resume();
            }
            (Err(_), _) => is_injected = true,
            (Ok(Some(request)), DaemonFault::CrashAtCall(phase))
                if calls == nth && !is_injected =>
            {
                is_injected = true;
                if *phase == WritePhase::After {
                    services.apply(&request.to.path);
                }
                app = SagaTestApp::restart(app.crash().await, manifest).await;
            }
            (Ok(Some(request)), _) => {
                calls += 1;
                services.serve(request);
            }
            (Ok(None), _) => {
                let view = app.show(SAGA_ID).await;
                idle_rounds += 1;
                if !view["ended_ms"].is_null() || idle_rounds > 30 {
                    break view;
                }
                // Spawned, because this write may be the one that is held.
                let (sagas, keyspace) = (app.sagas.clone(), app.keyspace().await);
                let approve = DecisionRequest::Approve { step: None, response: None };
                tokio::spawn(async move { sagas.decide(keyspace, SAGA_ID, &approve).await });
            }
        }
    };
    std::mem::take(&mut services.delayed).iter().for_each(|path| services.apply(path));
    let case = format!("{daemon_fault:?} at {nth}: {services:?}\n{end}");
    let in_effect = services.in_effect.values().filter(|is_done| **is_done).count();
    let published = app.event_types().await.iter().filter(|kind| *kind == "story.told").count();
    match end["state"].as_str().unwrap() {
        "done" => assert_eq!((in_effect, published), (3, usize::from(manifest == CHAIN)), "{case}"),
        "undone" => assert_eq!((in_effect, published), (0, 0), "{case}"),
        // The undo is rejected once the pivot has started.
        "given-up" => assert!(manifest == CHAIN && end["steps"][2]["state"] != "waiting", "{case}"),
        _ => panic!("the saga did not end: {case}"),
    }
    assert_eq!(app.keys().await, Vec::<String>::new(), "{case}");
    app.crash().await;
    is_injected
}

async fn check_all_fault_points(manifest: &str, request_faults: &[(&'static str, RequestFault)]) {
    let decisions = [
        vec![DecisionRequest::Approve { step: None, response: None }],
        vec![DecisionRequest::GiveUp, DecisionRequest::Undo],
        vec![DecisionRequest::Retry { step: None, input: None }],
        vec![DecisionRequest::Undo],
    ];
    for phase in [WritePhase::Before, WritePhase::After] {
        let decided = decisions
            .iter()
            .map(|decisions| DaemonFault::ConcurrentDecisions(phase, decisions.clone()));
        let others = [
            DaemonFault::CrashAtCall(phase),
            DaemonFault::CrashAtWrite(phase),
            DaemonFault::WriteFailure(phase),
        ];
        for daemon_fault in others.into_iter().chain(decided) {
            let mut nth = 0;
            while run(manifest, request_faults, &daemon_fault, nth).await {
                nth += 1;
            }
            assert!(nth >= 2, "{daemon_fault:?} happened {nth} times");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn s1_s2_step_after_its_undo_has_no_effect() {
    check_all_fault_points(
        CHAIN,
        &[("/pay", RequestFault::Delayed), ("/pay", RequestFault::Refused)],
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn s3_repeated_request_takes_effect_once() {
    check_all_fault_points(
        CHAIN,
        &[("/take", RequestFault::ResponseLost), ("/ship", RequestFault::ResponseLost)],
    )
    .await;
    check_all_fault_points(
        CHAIN,
        &[("/ship", RequestFault::Refused), ("/pay/undo", RequestFault::ResponseLost)],
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn s4_s5_s20_retries_undo_until_done() {
    let fails = ("/take/undo", RequestFault::Unauthorized);
    check_all_fault_points(CHAIN, &[("/pay", RequestFault::Refused), fails, fails, fails]).await;
}

#[tokio::test(start_paused = true)]
async fn s6_undoes_refused_step_in_doubt() {
    check_all_fault_points(
        CHAIN,
        &[("/pay", RequestFault::Unauthorized), ("/pay", RequestFault::Refused)],
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn s7_undoes_steps_parallel_to_refused_step() {
    check_all_fault_points(PARALLEL, &[("/pay", RequestFault::Refused)]).await;
    check_all_fault_points(
        PARALLEL,
        &[
            ("/ship", RequestFault::ResponseLost),
            ("/pay", RequestFault::Unavailable),
            ("/pay", RequestFault::Refused),
        ],
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn s8_s12_loses_no_response() {
    check_all_fault_points(
        CHAIN,
        &[("/pay", RequestFault::InProgress), ("/ship", RequestFault::Unavailable)],
    )
    .await;
    check_all_fault_points(PARALLEL, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn s9_deadline_undoes_all_steps() {
    let manifest = PARALLEL.replace("steps = [", "deadline = '1s'\nsteps = [");
    let fails = ("/pay", RequestFault::Delayed);
    check_all_fault_points(&manifest, &[fails, fails, fails, fails]).await;
}

#[tokio::test(start_paused = true)]
async fn s21_nested_saga_follows_parent() {
    check_all_fault_points(NESTED, &[]).await;
    check_all_fault_points(NESTED, &[("/pay", RequestFault::Refused)]).await;
    check_all_fault_points(NESTED, &[("/ship", RequestFault::Refused)]).await;
}
