//! The lifecycle of apps: start, update, crash, stop and removal.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use synod_jobs::{ControlLoop, ControlLoopOptions, keys};
use synod_placement::{Desired, Instance, JobState, ServiceState};
use synod_spec::{NeedCondition, Port, Protocol, Service};
use synod_store::{Op, Put, SYNOD, Store, Txn};
use tokio::time::Instant;

use crate::agent::FakeAgent;
use crate::cluster::{JobsCluster, app, literal, needs, service, shop, task};

fn instance_ids(status: &synod_jobs::AppStatus, service: &str) -> BTreeSet<String> {
    let service = status.services.iter().find(|s| s.name == service).expect("the service exists");
    service.instances.iter().map(|report| report.instance.id.clone()).collect()
}

#[tokio::test(start_paused = true)]
async fn starts_in_dependency_order_and_stops_in_reverse() {
    let cluster = JobsCluster::new();
    let _control = cluster.start_loop("a");
    let agent = FakeAgent::start(&cluster, "laptop", &[]).await;
    cluster.jobs.apply(&shop()).await.unwrap();
    let status = cluster.wait_until("shop", synod_jobs::AppStatus::is_settled).await;
    assert_eq!(agent.actions(), ["start stock", "start seed", "start order", "start web"]);
    assert_eq!(cluster.keys("status/").await.len(), 4);
    let reports = status.services.iter().flat_map(|service| &service.instances);
    assert!(reports.clone().all(|report| report.instance.wait_reasons.is_empty()));
    agent.log.lock().unwrap().clear();
    cluster.jobs.down("shop").await.unwrap();
    cluster.wait_until_removed("shop").await;
    assert_eq!(agent.actions(), ["stop web", "stop order", "stop stock"]);
    for prefix in ["apps/", "jobs/", "instances/", "status/"] {
        assert!(cluster.keys(prefix).await.is_empty(), "{prefix} is left");
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_instance_reports_reason() {
    let cluster = JobsCluster::new();
    let _control = cluster.start_loop("a");
    let _agent = FakeAgent::start(&cluster, "laptop", &[("seed", 1)]).await;
    let seed = task("seed");
    let web = needs(service("web"), &[("seed", NeedCondition::Done)]);
    cluster.jobs.apply(&app("shop", [seed, web])).await.unwrap();
    let line = "task seed failed: exited with code 3, retrying after 1s";
    let has_reason = |status: &synod_jobs::AppStatus| {
        let web = status.services.iter().find(|service| service.name == "web").unwrap();
        web.instances.iter().any(|report| report.instance.wait_reasons == [line])
    };
    cluster.wait_until("shop", has_reason).await;
    let started = cluster.now_ms();
    cluster.wait_until("shop", synod_jobs::AppStatus::is_settled).await;
    let waited = cluster.now_ms() - started;
    assert!((900..1_100).contains(&waited), "backed off {waited} ms");
}

#[tokio::test(start_paused = true)]
async fn clock_rewind_does_not_extend_backoff() {
    let cluster = JobsCluster::new();
    let set_back_ms = Arc::new(AtomicU64::new(0));
    let (started, back_ms) = (Instant::now(), set_back_ms.clone());
    let now_ms = move || {
        let elapsed_ms = u64::try_from(started.elapsed().as_millis()).unwrap();
        1_000_000 + elapsed_ms - back_ms.load(Ordering::Relaxed)
    };
    let control = ControlLoop::new(cluster.store.clone(), ControlLoopOptions::new("a", now_ms));
    tokio::spawn(control.run(Box::pin(std::future::pending())));
    let _agent = FakeAgent::start(&cluster, "laptop", &[("web", 1)]).await;
    cluster.jobs.apply(&app("shop", [service("web")])).await.unwrap();
    let waits = |status: &synod_jobs::AppStatus| {
        let web = status.services.iter().flat_map(|service| &service.instances);
        web.clone().any(|report| !report.instance.wait_reasons.is_empty())
    };
    cluster.wait_until("shop", waits).await;
    set_back_ms.store(900_000, Ordering::Relaxed);
    // An unrelated change makes the loop read its clock again.
    cluster.jobs.apply(&app("other", [service("web")])).await.unwrap();
    cluster.wait_until("shop", synod_jobs::AppStatus::is_settled).await;
    let waited = started.elapsed();
    assert!(waited < Duration::from_secs(2), "backed off {waited:?}");
}

#[tokio::test(start_paused = true)]
async fn update_only_touches_changed_services() {
    let cluster = JobsCluster::new();
    let _control = cluster.start_loop("a");
    let agent = FakeAgent::start(&cluster, "laptop", &[]).await;
    cluster.jobs.apply(&shop()).await.unwrap();
    let before = cluster.wait_until("shop", synod_jobs::AppStatus::is_settled).await;
    let mut changed = shop();
    changed.app.services.get_mut("order").unwrap().env.insert("MODE".into(), literal("fast"));
    cluster.jobs.apply(&changed).await.unwrap();
    let after = cluster
        .wait_until("shop", |status| {
            status.is_settled() && instance_ids(status, "order").len() == 1
        })
        .await;
    assert!(instance_ids(&before, "order").is_disjoint(&instance_ids(&after, "order")));
    for service in ["stock", "seed", "web"] {
        assert_eq!(instance_ids(&before, service), instance_ids(&after, service));
    }
    let replaced = &agent.actions()[4..];
    assert_eq!(replaced, ["start order", "stop order"], "the new instance starts first");
    changed.app.services.get_mut("order").unwrap().instances = 3;
    cluster.jobs.apply(&changed).await.unwrap();
    let scaled = cluster
        .wait_until("shop", |status| {
            status.is_settled() && instance_ids(status, "order").len() == 3
        })
        .await;
    assert!(
        instance_ids(&scaled, "order").is_superset(&instance_ids(&after, "order")),
        "none was restarted"
    );
}

/// The services must not deadlock: `api` waits for the port that `web` holds, and the new `web`
/// waits for `api`.
#[tokio::test(start_paused = true)]
async fn fixed_port_moves_to_dependency_of_its_holder() {
    let cluster = JobsCluster::new();
    let _control = cluster.start_loop("a");
    let agent = FakeAgent::start(&cluster, "laptop", &[("migrate", 1)]).await;
    let with_port = |mut service: Service, number| {
        service.ports = vec![Port {
            name: "http".into(),
            number,
            protocol: Protocol::Http,
            publish: Vec::new(),
        }];
        service
    };
    cluster.jobs.apply(&app("shop", [with_port(service("web"), Some(9000))])).await.unwrap();
    cluster.wait_until("shop", synod_jobs::AppStatus::is_settled).await;

    let web = needs(with_port(service("web"), None), &[("api", NeedCondition::Ready)]);
    let api = with_port(service("api"), Some(9000));
    let api = needs(api, &[("migrate", NeedCondition::Done)]);
    cluster.jobs.apply(&app("shop", [web, api, task("migrate")])).await.unwrap();
    cluster.wait_until("shop", synod_jobs::AppStatus::is_settled).await;
    // The holder stops only once the port is the last blocker.
    let actions = ["start migrate", "start migrate", "stop web", "start api", "start web"];
    assert_eq!(agent.actions()[1..], actions);
}

#[tokio::test(start_paused = true)]
async fn restart_skips_stopped_service_and_apply_starts_it() {
    let cluster = JobsCluster::new();
    let _control = cluster.start_loop("a");
    let _agent = FakeAgent::start(&cluster, "laptop", &[]).await;
    let two = app("shop", [service("order"), service("stock")]);
    cluster.jobs.apply(&two).await.unwrap();
    let first = cluster.wait_until("shop", synod_jobs::AppStatus::is_settled).await;

    cluster.jobs.stop("shop", "order").await.unwrap();
    let has_state = |name: &'static str, state: ServiceState| {
        move |status: &synod_jobs::AppStatus| {
            let service = status.services.iter().find(|s| s.name == name).unwrap();
            service.summary.state == state && service.desired != JobState::Remove
        }
    };
    let stopped = cluster.wait_until("shop", has_state("order", ServiceState::Stopped)).await;
    assert_eq!(instance_ids(&stopped, "stock"), instance_ids(&first, "stock"));
    assert_eq!(cluster.jobs.restart("shop", None).await.unwrap(), ["stock"]);
    let plan = cluster.jobs.apply(&two).await.unwrap();
    assert_eq!(plan.to_string(), "app shop:\n  start service order");
    cluster.wait_until("shop", has_state("order", ServiceState::Ready)).await;
    let last = cluster.wait_until("shop", has_state("stock", ServiceState::Ready)).await;
    assert!(instance_ids(&last, "stock").is_disjoint(&instance_ids(&first, "stock")));
}

#[tokio::test(start_paused = true)]
async fn instance_ids_are_never_reused() {
    let cluster = JobsCluster::new();
    let _control = cluster.start_loop("a");
    let _agent = FakeAgent::start(&cluster, "laptop", &[]).await;
    let mut seen = BTreeSet::new();
    for _ in 0..3 {
        for name in ["one", "two"] {
            cluster.jobs.apply(&app(name, [service("web")])).await.unwrap();
        }
        for name in ["one", "two"] {
            let status = cluster.wait_until(name, synod_jobs::AppStatus::is_settled).await;
            for id in instance_ids(&status, "web") {
                assert!(seen.insert(id.clone()), "{id} was reused");
            }
            cluster.jobs.down(name).await.unwrap();
            cluster.wait_until_removed(name).await;
        }
    }
    assert_eq!(seen.len(), 6);
}

#[tokio::test(start_paused = true)]
async fn replaces_instances_of_lost_node_after_timeout() {
    let cluster = JobsCluster::new();
    let _control = cluster.start_loop("a");
    let lost_agent = FakeAgent::start(&cluster, "away", &[]).await;
    cluster.jobs.apply(&app("shop", [service("web")])).await.unwrap();
    let before = cluster.wait_until("shop", synod_jobs::AppStatus::is_settled).await;
    lost_agent.task.abort();
    cluster.store.lease_revoke(lost_agent.lease).await.unwrap();
    let lost_at = cluster.now_ms();
    let other = FakeAgent::start(&cluster, "other", &[]).await;
    let moved = |status: &synod_jobs::AppStatus| {
        status.is_settled() && instance_ids(status, "web") != instance_ids(&before, "web")
    };
    cluster.wait_until("shop", moved).await;
    let waited = cluster.now_ms() - lost_at;
    assert!((10_000..11_000).contains(&waited), "lost after {waited} ms");
    assert_eq!(other.actions(), ["start web"]);
}

#[tokio::test(start_paused = true)]
async fn starts_and_removes_app_larger_than_one_transaction() {
    let cluster = JobsCluster::new();
    let _control = cluster.start_loop("a");
    let agents = async |n: usize| {
        for node in 0..n {
            FakeAgent::start(&cluster, &format!("n{node}"), &[]).await;
        }
    };
    agents(10).await;
    let mut many = service("web");
    many.instances = cluster.store.capabilities().max_ops.min(190) as u32;
    let all = many.instances as usize;
    cluster.jobs.apply(&app("shop", [many])).await.unwrap();
    let full = |status: &synod_jobs::AppStatus| {
        status.is_settled() && instance_ids(status, "web").len() == all
    };
    cluster.wait_until("shop", full).await;
    cluster.jobs.down("shop").await.unwrap();
    cluster.wait_until_removed("shop").await;
    assert!(cluster.keys("instances/").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn waiting_app_takes_freed_capacity() {
    let cluster = JobsCluster::new();
    let _control = cluster.start_loop("a");
    let _agent = FakeAgent::start(&cluster, "laptop", &[]).await;
    let full = |name: &str| {
        let mut web = service("web");
        web.instances = crate::agent::CAPACITY;
        app(name, [web])
    };
    cluster.jobs.apply(&full("one")).await.unwrap();
    cluster.wait_until("one", synod_jobs::AppStatus::is_settled).await;
    cluster.jobs.apply(&full("two")).await.unwrap();
    let waits = |status: &synod_jobs::AppStatus| {
        let reason = status.services[0].summary.reason.as_deref();
        reason == Some("0 of 1 nodes fit: 1 full")
    };
    cluster.wait_until("two", waits).await;
    cluster.jobs.down("one").await.unwrap();
    cluster.wait_until("two", synod_jobs::AppStatus::is_settled).await;
}

#[tokio::test(start_paused = true)]
async fn apply_retries_failed_instances_immediately() {
    let cluster = JobsCluster::new();
    let _control = cluster.start_loop("a");
    let agent = FakeAgent::start(&cluster, "laptop", &[("web", 7), ("seed", 3)]).await;
    let mut seed = task("seed");
    seed.restart.tries = Some(3);
    let shop = app("shop", [service("web"), seed, service("stock")]);
    cluster.jobs.apply(&shop).await.unwrap();
    let waits_long = |status: &synod_jobs::AppStatus| {
        let waits = |service: &str, text: &str| {
            let service =
                status.services.iter().find(|candidate| candidate.name == service).unwrap();
            service
                .instances
                .iter()
                .any(|report| report.instance.wait_reasons.join("").contains(text))
        };
        waits("web", "restarts after 60s") && waits("seed", "given up after 3 tries")
    };
    cluster.wait_until("shop", waits_long).await;
    agent.log.lock().unwrap().clear();
    let (applied_ms, plan) = (cluster.now_ms(), cluster.jobs.apply(&shop).await.unwrap());
    let lines = "app shop:\n  restart service seed: retrying after a failure\n  restart service web: \
         retrying after a failure";
    assert_eq!(plan.to_string(), lines);
    cluster.wait_until("shop", synod_jobs::AppStatus::is_settled).await;
    assert!(cluster.now_ms() - applied_ms < 100, "the backoff is skipped");
    let actions: BTreeSet<_> = agent.actions().into_iter().collect();
    assert_eq!(actions, ["start seed", "start web"].map(str::to_owned).into());
    assert!(cluster.jobs.apply(&shop).await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn apply_does_not_retry_standby_instance() {
    let cluster = JobsCluster::new();
    let shop = app("shop", [service("web")]);
    cluster.jobs.apply(&shop).await.unwrap();
    let mut old = Instance {
        id: "web-0-1".into(),
        app: "shop".into(),
        service: "web".into(),
        slot: 0,
        version: "before".into(),
        restart_nonce: 0,
        directory: 0,
        node: None,
        desired: Desired::Run,
        on_standby: false,
        wait_reasons: Vec::new(),
        failures: 1,
        restarts: 1,
        not_before_ms: 0,
        created_ms: 0,
        reservation: None,
        run: None,
        previous_exit: None,
    };
    for on_standby in [false, true] {
        old.on_standby = on_standby;
        let key = keys::instance("shop", &old.id);
        let value = keys::encode(&key, &old).unwrap();
        cluster.store.txn(Txn::new(vec![Op::Put(Put::new(SYNOD, key, value))])).await.unwrap();
        // A failed instance is retried unless it is on standby.
        assert_eq!(cluster.jobs.apply(&shop).await.unwrap().is_empty(), on_standby);
    }
}
