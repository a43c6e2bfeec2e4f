//! A read model gets all events again, beside the one that serves.

use std::time::Duration;

use synod_events::Projections;
use synod_jobs::Jobs;
use synod_placement::Phase;

use crate::removing::drop_before;
use crate::world::{TAKEN, World, answer};

const LIST: &str = "[service.list]\nrun = 'x'\nports.http = 'auto'\ndata = 'rows'\n\
    [subscription.list]\non = '*'\nto = 'list:/events'\nfrom = 'start'\n";

async fn rebuilding(lines: &str) -> (World, Jobs) {
    let mut world = World::new(lines).await;
    for subject in ["1", "2", "3"] {
        world.publish("order", subject).await;
    }
    assert_eq!(world.take(3).await, ["list order/1 1", "list order/2 1", "list order/3 1"]);
    world.stand("list", 0, Phase::Running, true).await;
    let jobs = Jobs::new(world.store.clone());
    assert_eq!(jobs.begin_rebuild("shop", "list", "here", |_| false).await.unwrap(), 1);
    (world, jobs)
}

async fn directories(jobs: &Jobs) -> synod_placement::DataDirectories {
    let status = jobs.status("shop").await.unwrap();
    status.services.into_iter().find(|one| one.name == "list").unwrap().directories
}

#[tokio::test(start_paused = true)]
async fn the_other_directory_gets_every_event_and_then_the_subscription() {
    let (mut world, jobs) = rebuilding(LIST).await;
    world.stand("list", 1, Phase::Running, false).await;
    for event in ["order/1", "order/2", "order/3"] {
        let delivery = world.next().await;
        assert_eq!(delivery.name(), format!("list@1 {event} 1"));
        let to = delivery.parcel.subscription.to.clone().unwrap();
        assert_eq!((to.port.as_str(), to.path.as_str()), ("127.0.0.1:9", "/events"));
        if event == "order/2" {
            // Published meanwhile, and told to the present one at once.
            world.publish("order", "4").await;
            let present = world.next().await;
            assert_eq!(present.name(), "list order/4 1");
            present.reply(TAKEN);
        }
        delivery.reply(TAKEN);
    }
    assert_eq!(directories(&jobs).await.current, 0, "it does not know all yet");
    assert_eq!(world.take(1).await, ["list@1 order/4 1"]);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let now = directories(&jobs).await;
    assert_eq!((now.current, now.next, now.previous), (1, None, Some(0)));

    // While either of them may get a request, so may either get an event.
    world.stand("list", 1, Phase::Running, true).await;
    world.publish("order", "5").await;
    world.is_quiet().await;
    world.stand("list", 0, Phase::Stopping, false).await;
    assert_eq!(world.take(1).await, ["list order/5 1"]);
    world.is_quiet().await;
    let left = world.subscriptions.list(&world.app).await.unwrap();
    assert_eq!((left[0].position, left[0].dead), (5, 0));
    world.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_daemon_that_ends_in_between_is_followed_by_one_that_goes_on() {
    let (mut world, jobs) = rebuilding(LIST).await;
    world.stand("list", 1, Phase::Running, false).await;
    assert_eq!(world.take(1).await, ["list@1 order/1 1"]);
    let refused = world.next().await;
    refused.reply(answer(422));
    let mut world = World::over(world.end().await, LIST).await;
    assert_eq!(world.take(1).await, ["list@1 order/3 1"]);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(directories(&jobs).await.current, 1);
    let dead = world.subscriptions.dead("shop", "list", Default::default(), 9).await.unwrap();
    assert_eq!(dead.len(), 1, "what it refused is the subscription's business now");
    assert_eq!(dead[0].position, 2);
    world.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_that_is_given_up_leaves_nothing_behind() {
    let (mut world, jobs) = rebuilding(LIST).await;
    world.stand("list", 1, Phase::Running, false).await;
    assert_eq!(world.take(1).await, ["list@1 order/1 1"]);
    assert!(jobs.abort_rebuild("shop", "list", "nobody wants it").await.unwrap());
    world.publish("order", "4").await;
    let mut names = world.take(2).await;
    names.sort();
    assert_eq!(names, ["list order/4 1", "list@1 order/2 1"], "one was on its way");
    world.is_quiet().await;
    let list = world.subscriptions.list(&world.app).await.unwrap();
    assert_eq!(list[0].position, 4);
    world.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_blocked_rebuild_names_the_skip_and_finishes_after_it() {
    let (mut world, jobs) = rebuilding(LIST).await;
    let projections = Projections::new(jobs.clone(), world.subscriptions.clone());
    let spec = world.app.subscriptions["list"].clone();
    world.stand("list", 1, Phase::Running, false).await;
    world.take(1).await;
    world.next().await.reply(answer(500));
    let _retry = world.next().await;
    let rebuild = projections.list("shop").await.unwrap().remove(0).rebuild.unwrap();
    let reason = rebuild.reason.unwrap();
    assert!(reason.contains("`synod subscription skip list --rebuild` skips event 2"), "{reason}");
    assert_eq!(projections.skip("shop", &spec, None).await.unwrap().position, 2);
    assert_eq!(world.take(1).await, ["list@1 order/3 1"]);
    world.is_quiet().await;
    assert_eq!(directories(&jobs).await.current, 1);
    let dead = world.subscriptions.dead("shop", "list", Default::default(), 9).await.unwrap();
    assert_eq!((dead.len(), dead[0].position), (1, 2));
    let error = projections.skip("shop", &spec, None).await.unwrap_err();
    assert!(error.to_string().contains("no running rebuild"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_read_model_reports_that_a_rebuild_would_lack_events() {
    let world = World::new(LIST).await;
    let projections = Projections::new(Jobs::new(world.store.clone()), world.subscriptions.clone());
    for subject in ["1", "2", "3"] {
        world.publish("order", subject).await;
    }
    assert_eq!(projections.list("shop").await.unwrap()[0].removed_before, None);
    drop_before(&world, 3).await;
    assert_eq!(projections.list("shop").await.unwrap()[0].removed_before, Some(3));
}
