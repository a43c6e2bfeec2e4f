//! Rebuilds of a service's data directory.

use std::time::Duration;

use synod_jobs::{AppChangeError, AppStatus, ApplyParams};
use synod_placement::DataDirectories;
use synod_spec::{Listener, OnDead, Service, StartAt, Subscription};

use crate::agent::FakeAgent;
use crate::cluster::{JobsCluster, app, literal, service, task};

fn read_model() -> Service {
    Service { data: Some(literal("/rows")), ..service("list") }
}

fn shop(list: Service) -> ApplyParams {
    let prepare = Service { data: Some(literal("/prepared")), ..task("prepare") };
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

async fn directories(cluster: &JobsCluster) -> DataDirectories {
    let status = cluster.jobs.status("shop").await.unwrap();
    status.services.iter().find(|service| service.name == "list").unwrap().directories.clone()
}

#[tokio::test(start_paused = true)]
async fn rebuilt_directory_persists_and_change_aborts_rebuild() {
    let cluster = JobsCluster::new();
    let _control = cluster.start_loop("a");
    let _agent = FakeAgent::start(&cluster, "laptop", &[]).await;
    cluster.jobs.apply(&shop(read_model())).await.unwrap();
    cluster.wait_until("shop", AppStatus::is_settled).await;
    let start = async || cluster.jobs.start_rebuild("shop", "list", "here", |_| false).await;
    assert_eq!(start().await.unwrap(), 1);
    let has_rebuild_instance = |status: &AppStatus| status.services[0].instances.len() == 2;
    cluster.wait_until("shop", has_rebuild_instance).await;
    assert!(start().await.unwrap_err().to_string().contains("is in progress"));
    assert!(
        cluster.jobs.apply(&shop(read_model())).await.unwrap().is_empty(),
        "nothing has changed"
    );

    let finish = async |number| {
        cluster.jobs.finish_rebuild("shop", "list", number, Default::default()).await.unwrap()
    };
    assert!(!finish(2).await && finish(1).await && !finish(1).await);
    cluster.wait_until("shop", |status| !has_rebuild_instance(status) && status.is_settled()).await;

    start().await.unwrap();
    let mut changed = read_model();
    changed.run.push(literal("--new"));
    cluster.jobs.apply(&shop(changed.clone())).await.unwrap();
    let now = directories(&cluster).await;
    assert_eq!((now.current, now.next, now.unneeded.as_slice()), (1, None, &[2][..]));
    assert!(now.abort_reason.unwrap().contains("was changed"));

    start().await.unwrap();
    cluster.jobs.down("shop").await.unwrap();
    cluster.wait_until_removed("shop").await;
    cluster.jobs.apply(&shop(changed.clone())).await.unwrap();
    let now = directories(&cluster).await;
    assert_eq!((now.current, now.next, now.newest), (1, None, 3));
    assert!(now.abort_reason.unwrap().contains("taken down"));

    changed.data = Some(literal("/elsewhere"));
    cluster.jobs.apply(&shop(changed)).await.unwrap();
    assert_eq!(directories(&cluster).await, DataDirectories::default());
}

#[tokio::test(start_paused = true)]
async fn rejects_unsupported_rebuild_with_hint() {
    let check = async |list: Service, hint: &str| {
        let cluster = JobsCluster::new();
        cluster.jobs.apply(&shop(list)).await.unwrap();
        let error =
            cluster.jobs.start_rebuild("shop", "list", "here", |_| false).await.unwrap_err();
        assert!(matches!(error, AppChangeError::CannotRebuild { .. }), "{error}");
        assert!(error.to_string().contains(hint), "{error}");
    };
    check(service("list"), "`data`").await;
    check(Service { instances: 2, ..read_model() }, "set `instances = 1`").await;
    let mut fixed = read_model();
    fixed.ports[0].number = Some(8080);
    check(fixed, "write \"auto\"").await;
    check(Service { data: Some(literal("/prepared")), ..read_model() }, "let the service do that")
        .await;
}

#[tokio::test(start_paused = true)]
async fn rejects_rebuild_without_subscription() {
    let cluster = JobsCluster::new();
    cluster.jobs.apply(&app("shop", [read_model()])).await.unwrap();
    let error = cluster.jobs.start_rebuild("shop", "list", "here", |_| false).await.unwrap_err();
    assert!(error.to_string().contains("no subscription"), "{error}");
}
