//! Services and daemons that fail.

use std::time::Duration;

use serde_json::json;
use synod_caller::{CallBody, CallOutcome};
use tokio::time::Instant;

use crate::test_app::{CHECKOUT, SagaTestApp, summarize};

#[tokio::test(start_paused = true)]
async fn s21_repeats_same_request_after_restart() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    let id = app.start("checkout", "7", json!({ "total": 9 })).await.unwrap();
    app.serve(&["/reservations"]).await;
    let (first, fence) = {
        let pay = app.expect_request("/charges").await;
        (pay.body(), pay.header("synod-fence").to_owned())
    };
    let mut app = SagaTestApp::restart(app.crash().await, CHECKOUT).await;
    let retry = app.expect_request("/charges").await;
    assert_eq!(retry.body(), first);
    assert!(retry.header("synod-fence") >= &*fence);
    retry.respond(200, "");
    app.serve(&["/parcels"]).await;
    assert_eq!(summarize(&app.wait_for_end(&id).await), "done: reserve=done pay=done ship=done");
}

#[tokio::test(start_paused = true)]
async fn s14_keeps_definition_when_manifest_changes() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    let id = app.start("checkout", "7", json!(1)).await.unwrap();
    app.serve(&["/reservations"]).await;
    let charge = app.expect_request("/charges").await;
    let mut spec = app.spec.clone();
    spec.sagas.get_mut("checkout").unwrap().steps.truncate(1);
    app.apply(spec).await;
    charge.respond(200, "");
    app.serve(&["/parcels"]).await;
    assert_eq!(summarize(&app.wait_for_end(&id).await), "done: reserve=done pay=done ship=done");
    let id = app.start("checkout", "8", json!(1)).await.unwrap();
    app.serve(&["/reservations"]).await;
    assert_eq!(summarize(&app.wait_for_end(&id).await), "done: reserve=done");
}

#[tokio::test(start_paused = true)]
async fn s20_backs_off_when_unauthorized() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    let id = app.start("checkout", "7", json!(1)).await.unwrap();
    let (started, mut attempts) = (Instant::now(), 0);
    while started.elapsed() < Duration::from_secs(120) {
        app.expect_request("/reservations").await.respond(401, "who are you?");
        attempts += 1;
    }
    assert!((9..14).contains(&attempts), "{attempts}");
    let view = app.show(&id).await;
    assert_eq!(view["state"], "stuck");
    assert!(view["why"].as_str().unwrap().ends_with("times: answered 401: who are you?"));
    // The deadline still applies, and the attempted step is undone.
    app.fail_requests_until("/reservations/undo").await;
    let end = app.wait_for_end(&id).await;
    assert_eq!(summarize(&end), "undone: reserve=undone pay=waiting ship=waiting");
    assert_eq!(end["why"], "the saga did not finish within 10m");
}

#[tokio::test(start_paused = true)]
async fn unavailable_service_counts_no_attempts() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    let id = app.start("checkout", "7", json!(1)).await.unwrap();
    for _ in 0..30 {
        let reason = "no instance of stock is ready".to_owned();
        app.expect_request("/reservations").await.finish_with(CallOutcome::Unavailable { reason });
    }
    let reserve = app.expect_request("/reservations").await;
    let view = app.show(&id).await;
    assert_eq!((&view["state"], &view["steps"][0]["attempts"]), (&json!("stuck"), &json!(0)));
    assert_eq!(view["why"], "reserve cannot reach its service: no instance of stock is ready");
    assert_eq!(app.list(Some("stuck")).await, ["checkout.7 stuck"]);
    reserve.respond(200, "");
    app.serve(&["/charges", "/parcels"]).await;
    assert_eq!(summarize(&app.wait_for_end(&id).await), "done: reserve=done pay=done ship=done");
    assert_eq!(app.list(None).await, ["checkout.7 done"]);
}

#[tokio::test(start_paused = true)]
async fn s15_oversized_response_blocks_no_saga() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    let id = app.start("checkout", "7", json!(1)).await.unwrap();
    let response = CallOutcome::Response {
        status: 200,
        retry_after: None,
        location: None,
        body: CallBody::TooLong,
    };
    app.expect_request("/reservations").await.finish_with(response);
    let pay = app.expect_request("/charges").await;
    assert_eq!(pay.body()["steps"], json!({}));
    let other = app.start("checkout", "8", json!(1)).await.unwrap();
    app.serve(&["/reservations", "/charges", "/parcels"]).await;
    app.wait_for_end(&other).await;
    pay.respond(200, "");
    app.serve(&["/parcels"]).await;
    let view = app.wait_for_end(&id).await;
    assert!(view["steps"][0]["reason"].as_str().unwrap().contains("64 KiB"), "{view}");
}

#[tokio::test(start_paused = true)]
async fn sleeping_sagas_resume_after_restart() {
    let manifest = "[saga.nap]\nsteps = [{ name = 'nap', sleep = '5m' }]";
    let app = SagaTestApp::new(manifest).await;
    for number in 0..500 {
        app.start("nap", &number.to_string(), json!(number)).await.unwrap();
    }
    let app = SagaTestApp::restart(app.crash().await, manifest).await;
    for number in [0, 250, 499] {
        assert_eq!(summarize(&app.wait_for_end(&format!("nap.{number}")).await), "done: nap=done");
    }
    assert_eq!(app.list(Some("running")).await, Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn undelivered_step_is_not_undone() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    let id = app.start("checkout", "7", json!(1)).await.unwrap();
    app.serve(&["/reservations"]).await;
    loop {
        let request = app.next_request().await;
        if request.to.path == "/reservations/undo" {
            break request.respond(200, "");
        }
        assert_eq!(request.to.path, "/charges");
        request.finish_with(CallOutcome::Unavailable {
            reason: "no instance of payment is ready".into(),
        });
    }
    assert_eq!(
        summarize(&app.wait_for_end(&id).await),
        "undone: reserve=undone pay=waiting ship=waiting"
    );
}

#[tokio::test(start_paused = true)]
async fn unresponsive_service_does_not_block_others() {
    let manifest =
        format!("{CHECKOUT}\n[saga.tip]\nsteps = [{{ name = 'tip', call = 'payment:/tip' }}]");
    let mut app = SagaTestApp::new(&manifest).await;
    for number in 0..300 {
        app.start("checkout", &number.to_string(), json!(1)).await.unwrap();
    }
    let mut in_flight = Vec::new();
    for _ in 0..256 {
        in_flight.push(app.expect_request("/reservations").await);
    }
    let id = app.start("tip", "1", json!(1)).await.unwrap();
    app.serve(&["/tip"]).await;
    assert_eq!(app.wait_for_end(&id).await["state"], "done");
}

#[tokio::test(start_paused = true)]
async fn undoes_step_refused_after_unknown_outcome() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    let id = app.start("checkout", "7", json!(1)).await.unwrap();
    app.serve(&["/reservations"]).await;
    app.expect_request("/charges").await.respond(500, "");
    app.expect_request("/charges").await.respond(402, "{\"detail\":\"no money\"}");
    app.serve(&["/refunds", "/reservations/undo"]).await;
    let ended = app.wait_for_end(&id).await;
    assert_eq!(summarize(&ended), "undone: reserve=undone pay=undone ship=waiting");
    assert_eq!(ended["why"], "pay was refused: answered 402: no money");
}

#[tokio::test(start_paused = true)]
async fn drops_responses_over_total_limit() {
    let step = |nth: u32| format!("{{ name = 's{nth}', call = 'stock:/{nth}' }}");
    let steps = (0..20).map(step).collect::<Vec<_>>().join(", ");
    let mut app = SagaTestApp::new(&format!("[saga.long]\nsteps = [{steps}]")).await;
    let id = app.start("long", "1", json!(1)).await.unwrap();
    for nth in 0..20 {
        let response = format!("\"{}\"", "a".repeat(60_000));
        app.expect_request(&format!("/{nth}")).await.respond(200, &response);
    }
    let ended = app.wait_for_end(&id).await;
    assert_eq!(ended["state"], "done");
    let kept = ended["steps"].as_array().unwrap().iter().filter(|step| !step["answer"].is_null());
    assert_eq!(kept.count(), (1 << 20) / 60_002);
    let reason =
        "this response would bring the saga's total over 1 MiB, so later steps do not receive it";
    assert_eq!(ended["steps"][19]["reason"], reason);
}

#[tokio::test(start_paused = true)]
async fn throttles_polls_and_resumes_quickly() {
    let mut app =
        SagaTestApp::new("[saga.tip]\nsteps = [{ name = 'tip', call = 'payment:/tip' }]").await;
    for key in 0..2000 {
        app.start("tip", &key.to_string(), json!(1)).await.unwrap();
    }
    let mut count_polls = async |time| {
        let (started, mut count) = (Instant::now(), 0);
        while started.elapsed() < time {
            let reason = "no instance of payment is ready".to_owned();
            app.expect_request("/tip").await.finish_with(CallOutcome::Unavailable { reason });
            count += 1;
        }
        count
    };
    count_polls(Duration::from_secs(30)).await;
    let count = count_polls(Duration::from_secs(60)).await;
    assert!((5_000..20_000).contains(&count), "{count} times in a minute");
    let recovered = Instant::now();
    for _ in 0..2000 {
        app.serve(&["/tip"]).await;
    }
    assert!(recovered.elapsed() < Duration::from_secs(1), "{:?}", recovered.elapsed());
}

#[tokio::test(start_paused = true)]
async fn failed_undo_keeps_refused_reason() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    let id = app.start("checkout", "7", json!(1)).await.unwrap();
    app.expect_request("/reservations").await.respond(500, "");
    app.expect_request("/reservations").await.respond(409, "sold out");
    app.expect_request("/reservations/undo").await.respond(503, "busy");
    app.serve(&["/reservations/undo"]).await;
    let ended = app.wait_for_end(&id).await;
    assert_eq!(ended["why"], "reserve was refused: answered 409: sold out");
    assert_eq!(ended["steps"][0]["reason"], "answered 409: sold out");
}

#[tokio::test(start_paused = true)]
async fn s10_attempts_and_backoff_survive_restart() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    app.start("checkout", "7", json!(1)).await.unwrap();
    for _ in 0..8 {
        app.expect_request("/reservations").await.respond(500, "");
    }
    let failed = Instant::now();
    app.assert_idle().await;
    let mut app = SagaTestApp::restart(app.crash().await, CHECKOUT).await;
    assert_eq!(app.expect_request("/reservations").await.header("synod-attempt"), "9");
    assert!(failed.elapsed() > Duration::from_secs(25), "{:?}", failed.elapsed());
}

/// Uses fewer sagas than the failure report from another engine, because the limit does not depend
/// on their number.
#[tokio::test(start_paused = true)]
async fn s23_limits_concurrency_after_restart() {
    let manifest = "[saga.tip]\nsteps = [{ name = 'tip', call = 'payment:/tip' }]";
    let app = SagaTestApp::new(manifest).await;
    for key in 0..1024 {
        app.start("tip", &key.to_string(), json!(1)).await.unwrap();
    }
    let mut app = SagaTestApp::restart(app.crash().await, manifest).await;
    for _ in 0..4 {
        let mut requests = Vec::new();
        while let Some(request) = app.try_next_request().await {
            requests.push(request);
        }
        assert_eq!(requests.len(), 256);
        requests.into_iter().for_each(|request| request.respond(200, ""));
    }
    app.assert_idle().await;
    assert_eq!(app.keys().await, Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn request_body_excludes_parallel_steps() {
    let manifest = "[saga.trip]\nsteps = [{ name = 'ask', call = 'payment:/ask' },\n\
        { name = 'hotel', call = 'stock:/hotel' }, { name = 'car', call = 'stock:/car', after = ['ask'] }]";
    let mut app = SagaTestApp::new(manifest).await;
    app.start("trip", "1", json!(1)).await.unwrap();
    app.serve(&["/ask", "/hotel"]).await;
    app.expect_request("/car").await.respond(500, "");
    assert_eq!(
        app.expect_request("/car").await.body()["steps"],
        json!({ "ask": { "did": "/ask" } })
    );
}
