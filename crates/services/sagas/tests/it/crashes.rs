//! The real conductor, with a mishap at each of its writes and requests in turn.
//!
//! A story is a saga and what its services get wrong. It runs once for each mishap and each place where that can happen.
//! Whatever happens, the saga ends, and all of its steps have taken effect once, or none has.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::json;
use synod_caller::CallOutcome;
use synod_sagas::Decision;
use synod_testkit::{FaultyStore, WritePhase};

use crate::world::{Asked, World, nth_saga_write};

const ID: &str = "story.1";

const CHAIN: &str = "[saga.story]\nsteps = [\n\
    { name = 'take', call = 'stock:/take', undo = 'stock:/take/undo' },\n\
    { name = 'pay', call = 'payment:/pay', undo = 'payment:/pay/undo' },\n\
    { name = 'ship', call = 'shipping:/ship', pivot = true },\n\
    { name = 'tell', publish = 'story.told' }]";
const BESIDE: &str = "[saga.story]\nsteps = [{ name = 'boss', approval = 'May we?' },\n\
    { name = 'take', call = 'stock:/take', undo = 'stock:/take/undo', after = [] },\n\
    { name = 'ship', call = 'shipping:/ship', undo = 'shipping:/ship/undo', after = ['take'] },\n\
    { name = 'pay', call = 'payment:/pay', undo = 'payment:/pay/undo', after = ['take'] }]";
const NESTED: &str = "[saga.inner]\nsteps = [\n\
    { name = 'take', call = 'stock:/take', undo = 'stock:/take/undo' },\n\
    { name = 'ship', call = 'shipping:/ship', undo = 'shipping:/ship/undo' }]\n\
    [saga.story]\nsteps = [{ name = 'inner', saga = 'inner' },\n\
    { name = 'pay', call = 'payment:/pay', undo = 'payment:/pay/undo' }]";

#[derive(Clone, Copy, Debug)]
enum Fate {
    /// Nobody is there.
    Absent,
    /// The service is at it.
    Busy,
    /// It takes effect, and its answer is lost.
    Mute,
    /// It is refused. The next one need not be.
    Refused,
    /// It arrives when the saga has ended.
    Stray,
    /// The service does not let the caller in.
    Unknown,
}

#[derive(Clone, Debug)]
enum Mishap {
    /// The daemon dies before or after a request takes effect.
    CrashAtCall(WritePhase),
    /// The daemon dies before or after a write.
    CrashAtWrite(WritePhase),
    /// People decide while a write is on its way.
    Decided(WritePhase, Vec<Decision>),
    /// A write fails, or its answer is lost.
    Failure(WritePhase),
}

/// Services that follow `docs/sagas.md`.
#[derive(Debug, Default)]
struct Services {
    /// What becomes of the first requests for these paths.
    fates: Vec<(&'static str, Fate)>,
    /// Whether a step stands; one that was undone stays so.
    rows: BTreeMap<String, bool>,
    strays: Vec<String>,
    log: Vec<String>,
}

impl Services {
    fn take(&mut self, path: &str) {
        match path.strip_suffix("/undo") {
            Some(step) => drop(self.rows.insert(step.to_owned(), false)),
            None => drop(self.rows.entry(path.to_owned()).or_insert(true)),
        }
    }

    fn serve(&mut self, asked: Asked) {
        let path = asked.to.path.clone();
        let place = self.fates.iter().position(|(known, _)| *known == path);
        let fate = place.map(|place| self.fates.remove(place).1);
        self.log.push(format!("{path} {fate:?}"));
        // A service that has done a step does not refuse it.
        let is_done = self.rows.get(&path) == Some(&true);
        match fate {
            Some(Fate::Absent) => {
                asked.reply(CallOutcome::Unavailable { reason: "it is away".into() })
            }
            Some(Fate::Busy) => asked.answer(425, ""),
            Some(Fate::Mute) => self.take(&path),
            Some(Fate::Refused) if !is_done => asked.answer(409, ""),
            Some(Fate::Stray) => self.strays.push(path),
            Some(Fate::Unknown) => asked.answer(401, ""),
            Some(Fate::Refused) | None => {
                self.take(&path);
                asked.answer(200, "");
            }
        }
    }
}

/// Runs a story with a mishap after so many writes or requests. False when it has not that many.
async fn run(lines: &str, fates: &[(&'static str, Fate)], mishap: &Mishap, nth: usize) -> bool {
    let store = FaultyStore::in_memory();
    let mut world = World::on(Arc::clone(&store) as _, lines).await;
    let mut services = Services { fates: fates.to_vec(), ..Services::default() };
    world.begin("story", "1", json!(1)).await.unwrap();
    let mut trap = match *mishap {
        Mishap::CrashAtCall(_) => store.hold_txn(WritePhase::Before, nth_saga_write(usize::MAX)),
        Mishap::CrashAtWrite(at) | Mishap::Decided(at, _) | Mishap::Failure(at) => {
            store.hold_txn(at, nth_saga_write(nth))
        }
    };
    let (mut has_happened, mut calls, mut pauses) = (false, 0, 0);
    // The write of a daemon that died never returns.
    let mut _dead = None;
    let end = loop {
        let asked = tokio::select! {
            biased;
            held = &mut trap, if !has_happened => Err(held.expect("the store is there")),
            asked = world.soon() => Ok(asked),
        };
        match (asked, mishap) {
            (Err(held), Mishap::CrashAtWrite(_)) => {
                (has_happened, _dead) = (true, Some(held));
                world = World::over(world.crash().await, lines).await;
            }
            (Err(held), Mishap::Decided(_, decisions)) => {
                has_happened = true;
                for decision in decisions {
                    // Not each one fits at each moment.
                    let _ = world.decide(ID, decision.clone()).await;
                }
                held.resume();
            }
            (Err(_), _) => has_happened = true,
            (Ok(Some(asked)), Mishap::CrashAtCall(at)) if calls == nth && !has_happened => {
                has_happened = true;
                if *at == WritePhase::After {
                    services.take(&asked.to.path);
                }
                world = World::over(world.crash().await, lines).await;
            }
            (Ok(Some(asked)), _) => {
                calls += 1;
                services.serve(asked);
            }
            (Ok(None), _) => {
                let view = world.show(ID).await;
                pauses += 1;
                if !view["ended_ms"].is_null() || pauses > 30 {
                    break view;
                }
                // Apart, since this write may be the one that is held.
                let (sagas, keyspace) = (world.sagas.clone(), world.keyspace().await);
                let approve = Decision::Approve { step: None, answer: None };
                tokio::spawn(async move { sagas.decide(keyspace, ID, &approve).await });
            }
        }
    };
    std::mem::take(&mut services.strays).iter().for_each(|path| services.take(path));
    let case = format!("{mishap:?} at {nth}: {services:?}\n{end}");
    let standing = services.rows.values().filter(|stands| **stands).count();
    let told = world.kinds().await.iter().filter(|kind| *kind == "story.told").count();
    match end["state"].as_str().unwrap() {
        "done" => assert_eq!((standing, told), (3, usize::from(lines == CHAIN)), "{case}"),
        "undone" => assert_eq!((standing, told), (0, 0), "{case}"),
        // Past the pivot it can't be taken back.
        "given-up" => assert!(lines == CHAIN && end["steps"][2]["state"] != "waiting", "{case}"),
        _ => panic!("it has not ended: {case}"),
    }
    assert_eq!(world.keys().await, Vec::<String>::new(), "{case}");
    world.crash().await;
    has_happened
}

async fn check(lines: &str, fates: &[(&'static str, Fate)]) {
    let decisions = [
        vec![Decision::Approve { step: None, answer: None }],
        vec![Decision::GiveUp, Decision::Undo],
        vec![Decision::Retry { step: None, input: None }],
        vec![Decision::Undo],
    ];
    for at in [WritePhase::Before, WritePhase::After] {
        let decided = decisions.iter().map(|decisions| Mishap::Decided(at, decisions.clone()));
        let others = [Mishap::CrashAtCall(at), Mishap::CrashAtWrite(at), Mishap::Failure(at)];
        for mishap in others.into_iter().chain(decided) {
            let mut nth = 0;
            while run(lines, fates, &mishap, nth).await {
                nth += 1;
            }
            assert!(nth >= 2, "{mishap:?} happened {nth} times");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn s1_s2_a_step_that_comes_after_its_undo_does_nothing_at_each_crash_point() {
    check(CHAIN, &[("/pay", Fate::Stray), ("/pay", Fate::Refused)]).await;
}

#[tokio::test(start_paused = true)]
async fn s3_what_is_asked_twice_takes_effect_once_at_each_crash_point() {
    check(CHAIN, &[("/take", Fate::Mute), ("/ship", Fate::Mute)]).await;
    check(CHAIN, &[("/ship", Fate::Refused), ("/pay/undo", Fate::Mute)]).await;
}

#[tokio::test(start_paused = true)]
async fn s4_s5_s20_an_undo_is_asked_until_it_is_done_at_each_crash_point() {
    let fails = ("/take/undo", Fate::Unknown);
    check(CHAIN, &[("/pay", Fate::Refused), fails, fails, fails]).await;
}

#[tokio::test(start_paused = true)]
async fn s6_a_refused_step_that_may_have_been_done_is_undone_at_each_crash_point() {
    check(CHAIN, &[("/pay", Fate::Unknown), ("/pay", Fate::Refused)]).await;
}

#[tokio::test(start_paused = true)]
async fn s7_what_runs_beside_a_refused_step_is_undone_at_each_crash_point() {
    check(BESIDE, &[("/pay", Fate::Refused)]).await;
    check(BESIDE, &[("/ship", Fate::Mute), ("/pay", Fate::Absent), ("/pay", Fate::Refused)]).await;
}

#[tokio::test(start_paused = true)]
async fn s8_s12_no_answer_is_lost_at_each_crash_point() {
    check(CHAIN, &[("/pay", Fate::Busy), ("/ship", Fate::Absent)]).await;
    check(BESIDE, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn s9_the_deadline_has_all_undone_at_each_crash_point() {
    let lines = BESIDE.replace("steps = [", "deadline = '1s'\nsteps = [");
    let fails = ("/pay", Fate::Stray);
    check(&lines, &[fails, fails, fails, fails]).await;
}

#[tokio::test(start_paused = true)]
async fn s21_a_nested_saga_is_done_or_undone_with_its_parent_at_each_crash_point() {
    check(NESTED, &[]).await;
    check(NESTED, &[("/pay", Fate::Refused)]).await;
    check(NESTED, &[("/ship", Fate::Refused)]).await;
}
