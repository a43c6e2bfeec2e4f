//! Rebuilding a read model while its active instance keeps serving.

use std::time::Duration;

use synod_events::Projections;
use synod_jobs::Jobs;
use synod_placement::Phase;

use crate::harness::{EventsHarness, OK, http_status};
use crate::retention::drop_before;

const READ_MODEL: &str = "[service.list]\nrun = 'x'\nports.http = 'auto'\ndata = 'rows'\n\
    [subscription.list]\non = '*'\nto = 'list:/events'\nfrom = 'start'\n";

async fn start_rebuild(manifest: &str) -> (EventsHarness, Jobs) {
    let mut harness = EventsHarness::new(manifest).await;
    for subject in ["1", "2", "3"] {
        harness.publish("order", subject).await;
    }
    assert_eq!(harness.accept(3).await, ["list order/1 1", "list order/2 1", "list order/3 1"]);
    harness.set_instance("list", 0, Phase::Running, true).await;
    let jobs = Jobs::new(harness.store.clone());
    assert_eq!(jobs.start_rebuild("shop", "list", "here", |_| false).await.unwrap(), 1);
    (harness, jobs)
}

async fn directories(jobs: &Jobs) -> synod_placement::DataDirectories {
    let status = jobs.status("shop").await.unwrap();
    status.services.into_iter().find(|item| item.name == "list").unwrap().directories
}

#[tokio::test(start_paused = true)]
async fn replays_all_events_then_cuts_over() {
    let (mut harness, jobs) = start_rebuild(READ_MODEL).await;
    harness.set_instance("list", 1, Phase::Running, false).await;
    for event in ["order/1", "order/2", "order/3"] {
        let delivery = harness.next_push().await;
        assert_eq!(delivery.label(), format!("list@1 {event} 1"));
        let to = delivery.request.subscription.to.clone().unwrap();
        assert_eq!((to.port.as_str(), to.path.as_str()), ("127.0.0.1:9", "/events"));
        if event == "order/2" {
            // An event published during the rebuild reaches the active instance at once.
            harness.publish("order", "4").await;
            let active = harness.next_push().await;
            assert_eq!(active.label(), "list order/4 1");
            active.reply(OK);
        }
        delivery.reply(OK);
    }
    assert_eq!(directories(&jobs).await.current, 0, "the standby has not caught up");
    assert_eq!(harness.accept(1).await, ["list@1 order/4 1"]);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let after = directories(&jobs).await;
    assert_eq!((after.current, after.next, after.previous), (1, None, Some(0)));

    // No event is sent while both instances serve, because it could reach either.
    harness.set_instance("list", 1, Phase::Running, true).await;
    harness.publish("order", "5").await;
    harness.assert_idle().await;
    harness.set_instance("list", 0, Phase::Stopping, false).await;
    assert_eq!(harness.accept(1).await, ["list order/5 1"]);
    harness.assert_idle().await;
    let statuses = harness.subscriptions.list(&harness.app).await.unwrap();
    assert_eq!((statuses[0].position, statuses[0].dead), (5, 0));
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn resumes_after_daemon_restart() {
    let (mut harness, jobs) = start_rebuild(READ_MODEL).await;
    harness.set_instance("list", 1, Phase::Running, false).await;
    assert_eq!(harness.accept(1).await, ["list@1 order/1 1"]);
    let rejected = harness.next_push().await;
    rejected.reply(http_status(422));
    let mut harness = EventsHarness::restart(harness.stop().await, READ_MODEL).await;
    assert_eq!(harness.accept(1).await, ["list@1 order/3 1"]);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(directories(&jobs).await.current, 1);
    let dead =
        harness.subscriptions.dead_letters("shop", "list", Default::default(), 9).await.unwrap();
    assert_eq!(dead.len(), 1, "the subscription inherits the rebuild's dead letters");
    assert_eq!(dead[0].position, 2);
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn aborted_rebuild_stops_delivery() {
    let (mut harness, jobs) = start_rebuild(READ_MODEL).await;
    harness.set_instance("list", 1, Phase::Running, false).await;
    assert_eq!(harness.accept(1).await, ["list@1 order/1 1"]);
    assert!(jobs.abort_rebuild("shop", "list", "nobody wants it").await.unwrap());
    harness.publish("order", "4").await;
    let mut names = harness.accept(2).await;
    names.sort();
    assert_eq!(names, ["list order/4 1", "list@1 order/2 1"], "one event was in flight");
    harness.assert_idle().await;
    let list = harness.subscriptions.list(&harness.app).await.unwrap();
    assert_eq!(list[0].position, 4);
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn blocked_rebuild_finishes_after_skip() {
    let (mut harness, jobs) = start_rebuild(READ_MODEL).await;
    let projections = Projections::new(jobs.clone(), harness.subscriptions.clone());
    let spec = harness.app.subscriptions["list"].clone();
    harness.set_instance("list", 1, Phase::Running, false).await;
    harness.accept(1).await;
    harness.next_push().await.reply(http_status(500));
    let _retry = harness.next_push().await;
    let rebuild = projections.list("shop").await.unwrap().remove(0).rebuild.unwrap();
    let reason = rebuild.reason.unwrap();
    assert!(
        reason.contains("`synod subscription skip list --rebuild --app shop` skips event 2"),
        "{reason}"
    );
    assert_eq!(projections.skip("shop", &spec, None).await.unwrap().position, 2);
    assert_eq!(harness.accept(1).await, ["list@1 order/3 1"]);
    harness.assert_idle().await;
    assert_eq!(directories(&jobs).await.current, 1);
    let dead =
        harness.subscriptions.dead_letters("shop", "list", Default::default(), 9).await.unwrap();
    assert_eq!((dead.len(), dead[0].position), (1, 2));
    let error = projections.skip("shop", &spec, None).await.unwrap_err();
    assert!(error.to_string().contains("no running rebuild"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn reports_events_lost_to_retention() {
    let harness = EventsHarness::new(READ_MODEL).await;
    let projections =
        Projections::new(Jobs::new(harness.store.clone()), harness.subscriptions.clone());
    for subject in ["1", "2", "3"] {
        harness.publish("order", subject).await;
    }
    assert_eq!(projections.list("shop").await.unwrap()[0].removed_before, None);
    drop_before(&harness, 3).await;
    assert_eq!(projections.list("shop").await.unwrap()[0].removed_before, Some(3));
}
