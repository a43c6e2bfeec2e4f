//! The changes that applying a manifest makes.

use std::path::Path;

use synod_jobs::{AppChangeError, ApplyError, ApplyParams, PlanChange, PlanTarget, Sources};
use synod_manifest::ManifestOptions;
use synod_placement::JobState;
use synod_spec::NeedCondition;
use synod_store::Store;

use crate::cluster::{JobsCluster, app, literal, needs, route, service, shop, task};

fn update(fields: &[&str], restarts: bool) -> PlanChange {
    PlanChange::Update {
        fields: fields.iter().map(|field| (*field).to_owned()).collect(),
        restarts,
    }
}

#[tokio::test(start_paused = true)]
async fn apply_is_idempotent() {
    let cluster = JobsCluster::new();
    let plan = cluster.jobs.plan(&shop()).await.unwrap();
    assert!(plan.rows.iter().all(|row| row.change == PlanChange::Create));
    assert_eq!(cluster.jobs.apply(&shop()).await.unwrap(), plan);
    let before = cluster.jobs.status("shop").await.unwrap();
    let again = cluster.jobs.apply(&shop()).await.unwrap();
    assert!(again.is_empty());
    assert_eq!(again.to_string(), "app shop: nothing to change");
    assert_eq!(cluster.jobs.status("shop").await.unwrap(), before, "nothing is written");
}

#[tokio::test(start_paused = true)]
async fn planning_writes_nothing() {
    let cluster = JobsCluster::new();
    let _ = cluster.jobs.plan(&shop()).await.unwrap();
    assert!(cluster.keys("").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn restarts_only_for_fields_that_affect_the_process() {
    let cluster = JobsCluster::new();
    let others = || [service("stock"), task("seed")];
    let shop = |order| app("shop", [order].into_iter().chain(others()));
    cluster.jobs.apply(&shop(service("order"))).await.unwrap();
    let check = async |edit: fn(&mut synod_spec::Service), expected: PlanChange| {
        let mut order = service("order");
        edit(&mut order);
        let plan = cluster.jobs.plan(&shop(order)).await.unwrap();
        assert_eq!(plan.service("order").unwrap().change, expected);
        assert_eq!(plan.service("stock").unwrap().change, PlanChange::Unchanged);
    };
    check(|order| order.instances = 3, update(&["instances"], false)).await;
    check(|order| order.restart.ok_exit = vec![0, 143], update(&["restart"], false)).await;
    let seed = |order: &mut synod_spec::Service| {
        *order = needs(order.clone(), &[("seed", NeedCondition::Done)]);
    };
    check(seed, update(&["needs"], false)).await;
    let stock = |order: &mut synod_spec::Service| {
        *order = needs(order.clone(), &[("stock", NeedCondition::Ready)]);
    };
    check(stock, update(&["needs"], true)).await;
    check(|order| order.run.push(literal("--fast")), update(&["run"], true)).await;
    let env = |order: &mut synod_spec::Service| {
        order.instances = 2;
        order.env.insert("MODE".into(), literal("fast"));
    };
    check(env, update(&["instances", "env"], true)).await;
}

#[tokio::test(start_paused = true)]
async fn restarts_when_dependency_address_changes() {
    let cluster = JobsCluster::new();
    let order = || needs(service("order"), &[("stock", NeedCondition::Ready)]);
    let mut shop = app("shop", [order(), service("stock")]);
    cluster.jobs.apply(&shop).await.unwrap();
    let stock = shop.app.services.get_mut("stock").unwrap();
    stock.ports[0].protocol = synod_spec::Protocol::Tcp;
    let plan = cluster.jobs.plan(&shop).await.unwrap();
    let lines = "app shop:\n  restart service order: the address of stock changed\n  \
                 update service stock: ports changed; its instances are replaced";
    assert_eq!(plan.to_string(), lines);
}

#[tokio::test(start_paused = true)]
async fn restarts_when_build_changes() {
    let cluster = JobsCluster::new();
    let mut shop = app("shop", [service("order")]);
    let timeout = std::time::Duration::from_secs(60);
    let build = synod_spec::Build { command: "make".into(), timeout };
    shop.app.services.get_mut("order").unwrap().build = Some(build);
    shop.builds.insert("order".into(), "one".into());
    cluster.jobs.apply(&shop).await.unwrap();
    shop.builds.insert("order".into(), "two".into());
    let plan = cluster.jobs.plan(&shop).await.unwrap();
    assert_eq!(plan.to_string(), "app shop:\n  restart service order: its build changed");
    shop.builds.clear();
    assert!(
        cluster.jobs.plan(&shop).await.unwrap().is_empty(),
        "a missing fingerprint is not a change"
    );
}

#[tokio::test(start_paused = true)]
async fn plan_lists_routes_and_removed_services() {
    let cluster = JobsCluster::new();
    let mut shop = app("shop", [service("order"), service("stock")]);
    shop.app.routes.insert("web".into(), route("web", "order"));
    cluster.jobs.apply(&shop).await.unwrap();
    shop.app.services.remove("stock");
    shop.app.routes.get_mut("web").unwrap().path = "/shop".into();
    shop.app.routes.insert("api".into(), route("api", "order"));
    let plan = cluster.jobs.apply(&shop).await.unwrap();
    let lines =
        "app shop:\n  remove service stock\n  create route api\n  update route web: path changed";
    assert_eq!(plan.to_string(), lines);
    let targets: Vec<_> = plan.rows.iter().map(|row| row.target).collect();
    assert_eq!(
        targets,
        [PlanTarget::Service, PlanTarget::Service, PlanTarget::Route, PlanTarget::Route]
    );
    let json = serde_json::to_value(&plan.rows[1]).unwrap();
    let expected = r#"{"target":"service","name":"stock","change":{"action":"remove"}}"#;
    assert_eq!(json, serde_json::from_str::<serde_json::Value>(expected).unwrap());
}

#[tokio::test(start_paused = true)]
async fn subscription_and_schedule_changes_restart_nothing() {
    let cluster = JobsCluster::new();
    let manifest = |lines: &str| {
        let text = format!("app = 'shop'\n[service.mail]\nrun = 'x'\nports.http = 'auto'\n{lines}");
        let path = Path::new("/shop/app.toml");
        let app = synod_manifest::parse(&text, path, &ManifestOptions::default()).unwrap();
        ApplyParams { app, ..shop() }
    };
    let daily = "[schedule.s]\ncron = '@daily'\nevent = 'due'\n";
    let subscription = "[subscription.told]\non = 'due'\nto = 'mail:/due'\n";
    let both = manifest(&format!("{subscription}{daily}"));
    cluster.jobs.apply(&both).await.unwrap();
    assert!(cluster.jobs.plan(&both).await.unwrap().is_empty(), "the stored app round-trips");
    let (_, stored) = cluster.dump("apps/shop").await.remove(0);
    assert!(stored.starts_with(r#"{"format":2,"#), "subscriptions need format 2: {stored}");

    let changed = manifest(&format!(
        "{subscription}key = 'subject'\n{}",
        subscription.replace("told", "new")
    ));
    let plan = cluster.jobs.apply(&changed).await.unwrap();
    let lines = "app shop:\n  create subscription new\n  update subscription told: key changed\n  remove schedule s";
    assert_eq!(plan.to_string(), lines);
}

#[tokio::test(start_paused = true)]
async fn path_conflict_names_both_manifests() {
    let cluster = JobsCluster::new();
    cluster.jobs.apply(&shop()).await.unwrap();
    let before = cluster.jobs.status("shop").await.unwrap();
    let mut other = shop();
    other.app.path = "/elsewhere/app.toml".into();
    let error = cluster.jobs.apply(&other).await.unwrap_err();
    assert!(matches!(error, ApplyError::PathConflict { .. }));
    let text = error.to_string();
    assert!(text.contains("/shop/app.toml") && text.contains("/elsewhere/app.toml"), "{text}");
    assert_eq!(cluster.jobs.status("shop").await.unwrap(), before);

    let mut moved = other.clone();
    moved.force = true;
    let plan = cluster.jobs.apply(&moved).await.unwrap();
    assert!(plan.rows.iter().all(|row| row.change == PlanChange::Unchanged), "{plan}");
    let apps = cluster.jobs.apps().await.unwrap();
    assert_eq!(apps[0].path, other.app.path);
}

#[tokio::test(start_paused = true)]
async fn suggests_closest_name() {
    let cluster = JobsCluster::new();
    cluster.jobs.apply(&shop()).await.unwrap();
    let error = cluster.jobs.down("shpo").await.unwrap_err();
    assert_eq!(error.to_string(), "there is no app `shpo`; did you mean `shop`?");
    let error = cluster.jobs.stop("shop", "oder").await.unwrap_err();
    assert_eq!(error.to_string(), "there is no service `oder`; did you mean `order`?");
    let error = cluster.jobs.status("library").await.unwrap_err();
    assert_eq!(error.to_string(), "there is no app `library`");
}

#[tokio::test(start_paused = true)]
async fn app_being_removed_accepts_apply_but_not_restart() {
    let cluster = JobsCluster::new();
    cluster.jobs.apply(&shop()).await.unwrap();
    cluster.jobs.down("shop").await.unwrap();
    let error = cluster.jobs.restart("shop", None).await.unwrap_err();
    assert!(matches!(error, AppChangeError::Removing { .. }), "{error}");
    let plan = cluster.jobs.apply(&shop()).await.unwrap();
    assert!(plan.rows.iter().all(|row| row.change == PlanChange::Create), "{plan}");
}

#[tokio::test(start_paused = true)]
async fn apply_on_save_starts_nothing_stopped() {
    let cluster = JobsCluster::new();
    let mut saved = app("shop", [service("order"), service("web")]);
    cluster.jobs.apply(&saved).await.unwrap();
    cluster.jobs.stop("shop", "order").await.unwrap();
    saved.on_save = true;
    saved.app.services.values_mut().for_each(|service| service.run.push(literal("--fast")));
    let plan = cluster.jobs.apply(&saved).await.unwrap();
    assert_eq!(plan.service("order").unwrap().change, PlanChange::Unchanged);
    assert_eq!(plan.service("web").unwrap().change, update(&["run"], true));
    let status = cluster.jobs.status("shop").await.unwrap();
    let desired: Vec<_> = status.services.iter().map(|service| service.desired).collect();
    assert_eq!(desired, [JobState::Stop, JobState::Run]);
    assert!(cluster.jobs.apply(&saved).await.unwrap().is_empty());

    cluster.jobs.down("shop").await.unwrap();
    let result = cluster.jobs.apply(&saved).await;
    assert!(matches!(result, Err(ApplyError::TakenDown { .. })), "{result:?}");
    saved.on_save = false;
    cluster.jobs.apply(&saved).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn concurrent_applies_are_serialized() {
    let cluster = JobsCluster::new();
    let apply = |name: &str| {
        let jobs = cluster.jobs.clone();
        let shop = app("shop", [service(name)]);
        tokio::spawn(async move { jobs.apply(&shop).await })
    };
    let tasks: Vec<_> = ["a", "b", "c", "d"].map(apply).into();
    for task in tasks {
        task.await.unwrap().unwrap();
    }
    let status = cluster.jobs.status("shop").await.unwrap();
    assert_eq!(status.generation, 4);
    let running = status.services.iter();
    let running = running.filter(|service| service.desired == JobState::Run);
    assert_eq!(running.count(), 1, "the last apply wins");
}

#[tokio::test(start_paused = true)]
async fn rejects_app_too_large_for_store() {
    let cluster = JobsCluster::new();
    let max = cluster.store.capabilities().max_ops;
    let services = (0..max).map(|n| service(&format!("s{n}")));
    let result = cluster.jobs.apply(&app("shop", services)).await;
    assert!(matches!(result, Err(ApplyError::TooLarge { max: named, .. }) if named == max));
}

fn sources(fingerprint: &str) -> Sources {
    let files = [("api.py".to_owned(), fingerprint.to_owned())].into();
    Sources { files, ..Sources::default() }
}

#[tokio::test(start_paused = true)]
async fn changed_file_restarts_services_and_reruns_tasks() {
    let cluster = JobsCluster::new();
    let mut shop = app("shop", [service("api"), task("migrate"), service("web")]);
    let edit = |shop: &mut ApplyParams, fingerprint: &str| {
        shop.sources =
            ["api", "migrate"].map(|name| (name.to_owned(), sources(fingerprint))).into();
    };
    cluster.jobs.apply(&shop).await.unwrap();
    let versions = async || {
        let status = cluster.jobs.status("shop").await.unwrap();
        status.services.into_iter().map(|service| service.version).collect::<Vec<_>>()
    };
    let before = versions().await;
    edit(&mut shop, "one");
    let plan = cluster.jobs.apply(&shop).await.unwrap();
    assert!(plan.is_empty(), "recording new files is not a change: {plan}");
    edit(&mut shop, "two");
    let lines = "app shop:\n  restart service api: api.py changed\n  \
                 restart service migrate: api.py changed";
    assert_eq!(cluster.jobs.plan(&shop).await.unwrap().to_string(), lines);
    assert_eq!(cluster.jobs.apply(&shop).await.unwrap().to_string(), lines);
    assert_eq!(versions().await, before, "source files must not affect versions");
    assert!(cluster.jobs.plan(&shop).await.unwrap().is_empty());
    shop.sources.clear();
    assert!(
        cluster.jobs.apply(&shop).await.unwrap().is_empty(),
        "omitted sources are not a change"
    );
    edit(&mut shop, "three");
    shop.app.services.get_mut("api").unwrap().instances = 2;
    let change = cluster.jobs.plan(&shop).await.unwrap().service("api").unwrap().change.clone();
    assert_eq!(change, update(&["instances", "api.py"], true));
}
