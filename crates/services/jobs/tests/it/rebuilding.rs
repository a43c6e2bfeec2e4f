//! Services whose directory is filled anew.

use std::time::Duration;

use synod_jobs::{AppStatus, Apply, ChangeError};
use synod_placement::DataDirectories;
use synod_spec::{Listener, OnDead, Service, StartAt, Subscription};

use crate::agent::Agent;
use crate::cluster::{Cluster, app, service, task, text};

fn model() -> Service {
    Service { data: Some(text("/rows")), ..service("list") }
}

fn shop(list: Service) -> Apply {
    let prepare = Service { data: Some(text("/prepared")), ..task("prepare") };
    let mut apply = app("shop", [list, prepare]);
    let to = Listener { service: "list".into(), port: "http".into(), path: "/".into() };
    let second = Duration::from_secs(1);
    let list = Subscription {
        name: "list".into(),
        on: vec!["*".into()],
        to: Some(to),
        key: None,
        from: StartAt::Start,
        timeout: second,
        backoff_min: second,
        backoff_max: second,
        give_up: second,
        on_dead: OnDead::Continue,
        concurrency: 1,
    };
    apply.app.subscriptions.insert(list.name.clone(), list);
    apply
}

async fn directories(cluster: &Cluster) -> DataDirectories {
    let status = cluster.jobs.status("shop").await.unwrap();
    status.services.iter().find(|one| one.name == "list").unwrap().directories.clone()
}

#[tokio::test(start_paused = true)]
async fn what_a_rebuild_made_outlives_the_app_and_a_change_ends_one_that_is_under_way() {
    let cluster = Cluster::new();
    let _control = cluster.start_loop("a");
    let _agent = Agent::start(&cluster, "laptop", &[]).await;
    cluster.jobs.apply(&shop(model())).await.unwrap();
    cluster.until("shop", AppStatus::is_settled).await;
    let begin = async || cluster.jobs.begin_rebuild("shop", "list", "here", |_| false).await;
    assert_eq!(begin().await.unwrap(), 1);
    let filled = |status: &AppStatus| status.services[0].instances.len() == 2;
    cluster.until("shop", filled).await;
    assert!(begin().await.unwrap_err().to_string().contains("is under way"));
    assert!(cluster.jobs.apply(&shop(model())).await.unwrap().is_empty(), "nothing has changed");

    let finish = async |number| {
        cluster.jobs.finish_rebuild("shop", "list", number, Default::default()).await.unwrap()
    };
    assert!(!finish(2).await && finish(1).await && !finish(1).await);
    cluster.until("shop", |status| !filled(status) && status.is_settled()).await;

    begin().await.unwrap();
    let mut changed = model();
    changed.run.push(text("--new"));
    cluster.jobs.apply(&shop(changed.clone())).await.unwrap();
    let now = directories(&cluster).await;
    assert_eq!((now.current, now.next, now.unneeded.as_slice()), (1, None, &[2][..]));
    assert!(now.abort_reason.unwrap().contains("was changed"));

    begin().await.unwrap();
    cluster.jobs.down("shop").await.unwrap();
    cluster.until_gone("shop").await;
    cluster.jobs.apply(&shop(changed.clone())).await.unwrap();
    let now = directories(&cluster).await;
    assert_eq!((now.current, now.next, now.newest), (1, None, 3));
    assert!(now.abort_reason.unwrap().contains("taken down"));

    changed.data = Some(text("/elsewhere"));
    cluster.jobs.apply(&shop(changed)).await.unwrap();
    assert_eq!(directories(&cluster).await, DataDirectories::default());
}

#[tokio::test(start_paused = true)]
async fn what_cannot_have_two_directories_is_refused_with_a_remedy() {
    let check = async |list: Service, remedy: &str| {
        let cluster = Cluster::new();
        cluster.jobs.apply(&shop(list)).await.unwrap();
        let error =
            cluster.jobs.begin_rebuild("shop", "list", "here", |_| false).await.unwrap_err();
        assert!(matches!(error, ChangeError::NotRebuilt { .. }), "{error}");
        assert!(error.to_string().contains(remedy), "{error}");
    };
    check(service("list"), "`data`").await;
    check(Service { instances: 2, ..model() }, "give it one").await;
    let mut fixed = model();
    fixed.ports[0].number = Some(8080);
    check(fixed, "write \"auto\"").await;
    check(Service { data: Some(text("/prepared")), ..model() }, "let the service do that").await;
}

#[tokio::test(start_paused = true)]
async fn what_no_event_reaches_is_not_rebuilt() {
    let cluster = Cluster::new();
    cluster.jobs.apply(&app("shop", [model()])).await.unwrap();
    let error = cluster.jobs.begin_rebuild("shop", "list", "here", |_| false).await.unwrap_err();
    assert!(error.to_string().contains("no subscription"), "{error}");
}
