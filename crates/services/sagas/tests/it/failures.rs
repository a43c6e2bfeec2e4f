//! Services and daemons that fail.

use std::time::Duration;

use serde_json::json;
use synod_caller::{CallBody, CallOutcome};
use tokio::time::Instant;

use crate::world::{CHECKOUT, World, outline};

#[tokio::test(start_paused = true)]
async fn s21_what_was_asked_is_asked_again_by_the_next_daemon_with_the_same_inputs() {
    let mut world = World::new(CHECKOUT).await;
    let id = world.begin("checkout", "7", json!({ "total": 9 })).await.unwrap();
    world.serve(&["/reservations"]).await;
    let (first, fence) = {
        let pay = world.asks("/charges").await;
        (pay.body(), pay.header("synod-fence").to_owned())
    };
    let mut world = World::over(world.crash().await, CHECKOUT).await;
    let again = world.asks("/charges").await;
    assert_eq!(again.body(), first);
    assert!(again.header("synod-fence") >= &*fence);
    again.answer(200, "");
    world.serve(&["/parcels"]).await;
    assert_eq!(outline(&world.end(&id).await), "done: reserve=done pay=done ship=done");
}

#[tokio::test(start_paused = true)]
async fn s14_a_saga_goes_on_as_it_began_when_the_manifest_changes() {
    let mut world = World::new(CHECKOUT).await;
    let id = world.begin("checkout", "7", json!(1)).await.unwrap();
    world.serve(&["/reservations"]).await;
    let charge = world.asks("/charges").await;
    let mut app = world.app.clone();
    app.sagas.get_mut("checkout").unwrap().steps.truncate(1);
    world.apply(app).await;
    charge.answer(200, "");
    world.serve(&["/parcels"]).await;
    assert_eq!(outline(&world.end(&id).await), "done: reserve=done pay=done ship=done");
    let id = world.begin("checkout", "8", json!(1)).await.unwrap();
    world.serve(&["/reservations"]).await;
    assert_eq!(outline(&world.end(&id).await), "done: reserve=done");
}

#[tokio::test(start_paused = true)]
async fn s20_who_is_not_let_in_is_asked_less_and_less_often() {
    let mut world = World::new(CHECKOUT).await;
    let id = world.begin("checkout", "7", json!(1)).await.unwrap();
    let (began, mut attempts) = (Instant::now(), 0);
    while began.elapsed() < Duration::from_secs(120) {
        world.asks("/reservations").await.answer(401, "who are you?");
        attempts += 1;
    }
    assert!((9..14).contains(&attempts), "{attempts}");
    let view = world.show(&id).await;
    assert_eq!(view["state"], "stuck");
    assert!(view["why"].as_str().unwrap().ends_with("times: answered 401: who are you?"));
    // The deadline holds all the same, and whoever was asked is told to undo it.
    world.serve_until("/reservations/undo").await;
    let end = world.end(&id).await;
    assert_eq!(outline(&end), "undone: reserve=undone pay=waiting ship=waiting");
    assert_eq!(end["why"], "it was not done within 10m");
}

#[tokio::test(start_paused = true)]
async fn a_service_that_is_away_is_waited_for_and_not_counted() {
    let mut world = World::new(CHECKOUT).await;
    let id = world.begin("checkout", "7", json!(1)).await.unwrap();
    for _ in 0..30 {
        let reason = "no instance of stock is ready".to_owned();
        world.asks("/reservations").await.reply(CallOutcome::Unavailable { reason });
    }
    let reserve = world.asks("/reservations").await;
    let view = world.show(&id).await;
    assert_eq!((&view["state"], &view["steps"][0]["attempts"]), (&json!("stuck"), &json!(0)));
    assert_eq!(view["why"], "reserve finds nobody: no instance of stock is ready");
    assert_eq!(world.list(Some("stuck")).await, ["checkout.7 stuck"]);
    reserve.answer(200, "");
    world.serve(&["/charges", "/parcels"]).await;
    assert_eq!(outline(&world.end(&id).await), "done: reserve=done pay=done ship=done");
    assert_eq!(world.list(None).await, ["checkout.7 done"]);
}

#[tokio::test(start_paused = true)]
async fn s15_one_saga_with_a_long_answer_holds_up_no_other() {
    let mut world = World::new(CHECKOUT).await;
    let id = world.begin("checkout", "7", json!(1)).await.unwrap();
    let answer = CallOutcome::Response {
        status: 200,
        retry_after: None,
        location: None,
        body: CallBody::TooLong,
    };
    world.asks("/reservations").await.reply(answer);
    let pay = world.asks("/charges").await;
    assert_eq!(pay.body()["steps"], json!({}));
    let other = world.begin("checkout", "8", json!(1)).await.unwrap();
    world.serve(&["/reservations", "/charges", "/parcels"]).await;
    world.end(&other).await;
    pay.answer(200, "");
    world.serve(&["/parcels"]).await;
    let view = world.end(&id).await;
    assert!(view["steps"][0]["reason"].as_str().unwrap().contains("64 KiB"), "{view}");
}

#[tokio::test(start_paused = true)]
async fn many_that_wait_go_on_in_a_new_daemon() {
    let lines = "[saga.nap]\nsteps = [{ name = 'nap', sleep = '5m' }]";
    let world = World::new(lines).await;
    for number in 0..500 {
        world.begin("nap", &number.to_string(), json!(number)).await.unwrap();
    }
    let world = World::over(world.crash().await, lines).await;
    for number in [0, 250, 499] {
        assert_eq!(outline(&world.end(&format!("nap.{number}")).await), "done: nap=done");
    }
    assert_eq!(world.list(Some("running")).await, Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn a_service_that_was_never_there_need_not_undo_anything() {
    let mut world = World::new(CHECKOUT).await;
    let id = world.begin("checkout", "7", json!(1)).await.unwrap();
    world.serve(&["/reservations"]).await;
    loop {
        let asked = world.next().await;
        if asked.to.path == "/reservations/undo" {
            break asked.answer(200, "");
        }
        assert_eq!(asked.to.path, "/charges");
        asked.reply(CallOutcome::Unavailable { reason: "no instance of payment is ready".into() });
    }
    assert_eq!(outline(&world.end(&id).await), "undone: reserve=undone pay=waiting ship=waiting");
}

#[tokio::test(start_paused = true)]
async fn a_service_that_does_not_answer_holds_up_no_other_service() {
    let lines =
        format!("{CHECKOUT}\n[saga.tip]\nsteps = [{{ name = 'tip', call = 'payment:/tip' }}]");
    let mut world = World::new(&lines).await;
    for number in 0..300 {
        world.begin("checkout", &number.to_string(), json!(1)).await.unwrap();
    }
    let mut silent = Vec::new();
    for _ in 0..256 {
        silent.push(world.asks("/reservations").await);
    }
    let id = world.begin("tip", "1", json!(1)).await.unwrap();
    world.serve(&["/tip"]).await;
    assert_eq!(world.end(&id).await["state"], "done");
}

#[tokio::test(start_paused = true)]
async fn a_step_that_is_refused_after_a_lost_answer_is_undone_and_says_why() {
    let mut world = World::new(CHECKOUT).await;
    let id = world.begin("checkout", "7", json!(1)).await.unwrap();
    world.serve(&["/reservations"]).await;
    world.asks("/charges").await.answer(500, "");
    world.asks("/charges").await.answer(402, "{\"detail\":\"no money\"}");
    world.serve(&["/refunds", "/reservations/undo"]).await;
    let ended = world.end(&id).await;
    assert_eq!(outline(&ended), "undone: reserve=undone pay=undone ship=waiting");
    assert_eq!(ended["why"], "pay was refused: answered 402: no money");
}

#[tokio::test(start_paused = true)]
async fn answers_that_are_too_long_together_are_left_out_and_the_saga_goes_on() {
    let step = |nth: u32| format!("{{ name = 's{nth}', call = 'stock:/{nth}' }}");
    let steps = (0..20).map(step).collect::<Vec<_>>().join(", ");
    let mut world = World::new(&format!("[saga.long]\nsteps = [{steps}]")).await;
    let id = world.begin("long", "1", json!(1)).await.unwrap();
    for nth in 0..20 {
        let answer = format!("\"{}\"", "a".repeat(60_000));
        world.asks(&format!("/{nth}")).await.answer(200, &answer);
    }
    let ended = world.end(&id).await;
    assert_eq!(ended["state"], "done");
    let kept = ended["steps"].as_array().unwrap().iter().filter(|step| !step["answer"].is_null());
    assert_eq!(kept.count(), (1 << 20) / 60_002);
    let reason = "with its answer all have more than 1 MiB, and later steps don't get it";
    assert_eq!(ended["steps"][19]["reason"], reason);
}

#[tokio::test(start_paused = true)]
async fn many_that_wait_for_a_service_look_seldom_and_go_on_at_once() {
    let mut world =
        World::new("[saga.tip]\nsteps = [{ name = 'tip', call = 'payment:/tip' }]").await;
    for key in 0..2000 {
        world.begin("tip", &key.to_string(), json!(1)).await.unwrap();
    }
    let mut looks = async |time| {
        let (began, mut count) = (Instant::now(), 0);
        while began.elapsed() < time {
            let reason = "no instance of payment is ready".to_owned();
            world.asks("/tip").await.reply(CallOutcome::Unavailable { reason });
            count += 1;
        }
        count
    };
    looks(Duration::from_secs(30)).await;
    let count = looks(Duration::from_secs(60)).await;
    assert!((5_000..20_000).contains(&count), "{count} times in a minute");
    let back = Instant::now();
    for _ in 0..2000 {
        world.serve(&["/tip"]).await;
    }
    assert!(back.elapsed() < Duration::from_secs(1), "{:?}", back.elapsed());
}

#[tokio::test(start_paused = true)]
async fn an_undo_that_fails_does_not_hide_why_the_step_was_refused() {
    let mut world = World::new(CHECKOUT).await;
    let id = world.begin("checkout", "7", json!(1)).await.unwrap();
    world.asks("/reservations").await.answer(500, "");
    world.asks("/reservations").await.answer(409, "sold out");
    world.asks("/reservations/undo").await.answer(503, "busy");
    world.serve(&["/reservations/undo"]).await;
    let ended = world.end(&id).await;
    assert_eq!(ended["why"], "reserve was refused: answered 409: sold out");
    assert_eq!(ended["steps"][0]["reason"], "answered 409: sold out");
}

#[tokio::test(start_paused = true)]
async fn s10_the_next_daemon_counts_attempts_on_and_keeps_the_pause() {
    let mut world = World::new(CHECKOUT).await;
    world.begin("checkout", "7", json!(1)).await.unwrap();
    for _ in 0..8 {
        world.asks("/reservations").await.answer(500, "");
    }
    let failed = Instant::now();
    world.is_quiet().await;
    let mut world = World::over(world.crash().await, CHECKOUT).await;
    assert_eq!(world.asks("/reservations").await.header("synod-attempt"), "9");
    assert!(failed.elapsed() > Duration::from_secs(25), "{:?}", failed.elapsed());
}

/// With fewer sagas than the case has: the bound does not depend on their number.
#[tokio::test(start_paused = true)]
async fn s23_a_new_daemon_asks_for_many_sagas_only_so_many_at_once() {
    let lines = "[saga.tip]\nsteps = [{ name = 'tip', call = 'payment:/tip' }]";
    let world = World::new(lines).await;
    for key in 0..1024 {
        world.begin("tip", &key.to_string(), json!(1)).await.unwrap();
    }
    let mut world = World::over(world.crash().await, lines).await;
    for _ in 0..4 {
        let mut asked = Vec::new();
        while let Some(one) = world.soon().await {
            asked.push(one);
        }
        assert_eq!(asked.len(), 256);
        asked.into_iter().for_each(|one| one.answer(200, ""));
    }
    world.is_quiet().await;
    assert_eq!(world.keys().await, Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn each_attempt_has_the_same_body_whatever_is_answered_beside_it() {
    let lines = "[saga.trip]\nsteps = [{ name = 'ask', call = 'payment:/ask' },\n\
        { name = 'hotel', call = 'stock:/hotel' }, { name = 'car', call = 'stock:/car', after = ['ask'] }]";
    let mut world = World::new(lines).await;
    world.begin("trip", "1", json!(1)).await.unwrap();
    world.serve(&["/ask", "/hotel"]).await;
    world.asks("/car").await.answer(500, "");
    assert_eq!(world.asks("/car").await.body()["steps"], json!({ "ask": { "did": "/ask" } }));
}
