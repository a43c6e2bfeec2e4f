use synod_deploy::ConfigChange;
use synod_placement::RolloutPhase::{Halted, Observing, Paused, Promoted, Reverted};
use synod_releases::rollback::default_target;
use synod_secrets::{SecretChange, SecretValue};
use synod_spec::BasisPoints;

use crate::world::{World, request};

fn api(program: &str) -> String {
    format!(
        "[service.api]\nrun = '{program}'\nports.http = 'auto'\ninstances = 3\n\
         env = {{ A = '${{config.main.a}}', KEY = '${{secret.key}}' }}\n\
         update = {{ canary = ['20%', '50%'], hold = '5s', deadline = '15s', gate.errors = '1%' }}\n"
    )
}

async fn faulty_world(services: &str) -> World {
    let mut world = World::start(services).await;
    world.faulty.push("api");
    world
}

async fn change_secret(world: &World) {
    let change = SecretChange::Set(SecretValue::new("wrong"));
    world.deployer.change_secret("shop", "key", &change, &Default::default()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn good_version_is_promoted_and_a_crashed_stable_instance_stays_stable() {
    let mut world = World::start(&api("v1")).await;
    let plan = world.apply(&api("v2")).await;
    assert!(plan.to_string().contains("step 2: 50% of requests for 5s"), "{plan}");
    assert_eq!(world.run_until("api", Observing).await.weight, BasisPoints(2_000));
    assert!(world.apply(&api("v2")).await.is_empty());
    world.crash = Some("v1");
    assert_eq!(world.run_until("api", Promoted).await.id, plan.rollouts[0].id);
    world.steps(10).await;
    assert_eq!(world.starts, ["v2", "v1", "v2", "v2"]);
    assert_eq!(world.running(), "v2 v2 v2");
}

#[tokio::test(start_paused = true)]
async fn revert_restores_the_release_but_keeps_data_and_tasks() {
    let app = |n: u32| {
        api(&format!("v{n}"))
            + &format!(
                "[service.web]\nrun = 'web{n}'\nneeds = ['api']\n[service.cache]\nrun = 'cache{n}'\n\
                 [service.db]\nrun = 'db{n}'\ndata = 'db'\n[service.migrate]\nkind = 'task'\nrun = 'migrate{n}'"
            )
    };
    let mut world = faulty_world(&app(1)).await;
    world.apply(&app(2)).await;
    assert!(world.run_until("api", Reverted).await.failure.unwrap().contains("allows 1% more"));
    world.steps(5).await;
    assert_eq!(world.running(), "cache1 db2 v1 v1 v1 web1");
    world.starts.sort();
    assert_eq!(world.starts, ["cache1", "cache2", "db2", "migrate2", "v2"]);
    let releases = world.deployer.releases().list("shop").await.unwrap();
    assert_eq!(releases[0].note.message, "the rollout of api failed; not reverted: db, migrate");
    assert!(
        default_target("shop", &releases).is_err(),
        "a rollback must not deploy the failed version"
    );
}

#[tokio::test(start_paused = true)]
async fn bad_config_is_restored_and_bad_secret_halts() {
    let (mut world, note) = (faulty_world(&api("v1")).await, Default::default());
    let change = ConfigChange::Set { profile: None, text: "a: 2".into() };
    world.deployer.change_config("shop", "main", &change, None, &note).await.unwrap();
    world.run_until("api", Reverted).await;
    let config = world.deployer.configs().get("shop", "main", None).await.unwrap();
    assert_eq!(config.content.parse().unwrap().lookup("a").unwrap(), "1");
    let change = SecretChange::Set(SecretValue::new("wrong"));
    world.deployer.change_secret("shop", "key", &change, &note).await.unwrap();
    assert!(world.run_until("api", Halted).await.halt_reason.unwrap().starts_with("a secret"));
    assert_eq!((world.starts.len(), world.running()), (2, "v1 v1 v1".into()));
    world.faulty.clear();
    assert_eq!(world.apply(&api("v1")).await.rollouts.len(), 1);
    world.run_until("api", Promoted).await;
}

#[tokio::test(start_paused = true)]
async fn newer_apply_supersedes_and_reverts_to_the_original() {
    let mut world = World::start(&api("v1")).await;
    world.apply(&api("v2")).await;
    world.run_until("api", Observing).await;
    world.apply(&api("broken")).await;
    let failure = world.run_until("api", Reverted).await.failure.unwrap();
    assert_eq!(failure, "the new version keeps failing: it exited with code 3");
    assert_eq!(world.running(), "v1 v1 v1");
    assert!(world.apply(&api("v1")).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn halts_instead_of_undoing_an_unrelated_release() {
    let mut world = faulty_world(&api("v1")).await;
    world.apply(&api("v2")).await;
    world.apply(&(api("v2") + "[service.other]\nrun = 'other'")).await;
    let reason = world.run_until("api", Halted).await.halt_reason.unwrap();
    assert!(reason.contains("undo release 3") && reason.contains("rollback 1"), "{reason}");
    assert_eq!(world.running(), "other v1 v1 v1");
}

#[tokio::test(start_paused = true)]
async fn halts_if_the_build_has_replaced_the_program() {
    let manifest = api("v1") + "build = 'make'";
    let (mut world, mut rebuilt) = (faulty_world(&manifest).await, request(&manifest));
    rebuilt.params.builds.insert("api".into(), "new".into());
    world.deployer.apply(&world.jobs, &rebuilt).await.unwrap();
    assert!(world.run_until("api", Halted).await.halt_reason.unwrap().contains("`artifact`"));
    assert!(world.jobs.restart("shop", None).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn blue_green_waits_for_an_operator_and_holds_back_dependents() {
    let app = |n: u32| {
        let web = api(&format!("web{n}")).replace("api", "web") + "needs = ['api']\n";
        web + &api(&format!("v{n}"))
            .replace("canary = ['20%', '50%']", "blue_green = true, promote = 'manual'")
    };
    let mut world = World::start(&app(1)).await;
    world.apply(&app(2)).await;
    assert_eq!(world.run_until("api", Paused).await.weight, BasisPoints::ZERO);
    world.jobs.restart("shop", None).await.unwrap();
    world.jobs.scale("shop", "web", 4, 0).await.unwrap();
    world.steps(30).await;
    assert_eq!(world.running(), "v1 v1 v1 v2 v2 v2 web1 web1 web1 web1");
    assert_eq!(world.starts.iter().filter(|command| *command == "web1").count(), 4);
    world.jobs.promote_rollout("shop", "api", false).await.unwrap();
    assert_eq!(world.run_until("api", Observing).await.weight, BasisPoints::ALL);
    world.run_until("web", Observing).await;
    world.jobs.abort_rollout("shop", "web").await.unwrap();
    world.run_until("web", Reverted).await;
    world.steps(15).await;
    assert_eq!(world.running(), "v1 v1 v1 web1 web1 web1 web1");
}

#[tokio::test(start_paused = true)]
async fn dependent_does_not_stay_down_during_a_rollout() {
    let web =
        |name: &str, n: u32| format!("[service.{name}]\nrun = '{name}{n}'\nneeds = ['api']\n");
    let mut world = World::start(&(api("v1") + &web("web", 1))).await;
    world.apply(&(api("v2") + &web("web", 2) + &web("added", 2))).await;
    world.run_until("api", Observing).await;
    world.crash = Some("web1");
    world.steps(3).await;
    assert_eq!(world.running(), "v1 v1 v1 v2 web2");
}

#[tokio::test(start_paused = true)]
async fn superseded_version_is_no_target_of_a_revert_or_rollback() {
    let app = |version, web| api(version) + &api(web).replace("api", "web") + "needs = ['api']";
    let mut world = World::start(&app("v1", "web1")).await;
    world.faulty.push("web");
    world.apply(&app("v2", "web1")).await;
    world.apply(&app("v3", "web3")).await;
    assert!(world.run_until("web", Halted).await.halt_reason.unwrap().contains("rollback 1"));
    let releases = world.deployer.releases().list("shop").await.unwrap();
    assert_eq!(default_target("shop", &releases).unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn restart_and_stop_do_not_bypass_the_gate() {
    let mut world = faulty_world(&api("v1")).await;
    world.jobs.restart("shop", None).await.unwrap();
    assert_eq!(world.apply(&api("v2")).await.rollouts.len(), 1);
    world.jobs.stop("shop", "api").await.unwrap();
    world.steps(3).await;
    world.apply(&api("v3")).await;
    world.run_until("api", Reverted).await;
    assert_eq!(world.running(), "v1 v1 v1");
}

#[tokio::test(start_paused = true)]
async fn revert_does_not_repeat_a_removed_migration() {
    let mut world =
        faulty_world(&(api("v1") + "[service.migrate]\nkind = 'task'\nrun = 'm'")).await;
    world.apply(&api("v2")).await;
    assert!(
        world.run_until("api", Halted).await.halt_reason.unwrap().contains("start migrate again")
    );
}

#[tokio::test(start_paused = true)]
async fn fix_is_promoted_while_the_stable_version_is_down() {
    let mut world = World::start(&api("v1")).await;
    world.unready = Some("v1");
    world.apply(&api("v2")).await;
    world.run_until("api", Promoted).await;
}

#[tokio::test(start_paused = true)]
async fn update_without_canary_keeps_the_stable_instances_until_it_is_ready() {
    let mut skipping = request(&api("v3"));
    skipping.params.skip_canary = true;
    let without_policy = request(api("v3").split("update").next().unwrap());
    for update in [skipping, without_policy] {
        let mut world = World::start(&api("v1")).await;
        world.apply(&api("v2")).await;
        world.run_until("api", Observing).await;
        world.slow = Some("v3");
        world.deployer.apply(&world.jobs, &update).await.unwrap();
        world.steps(3).await;
        assert_eq!(world.running(), "v1 v1 v1");
        assert!(world.service("api").await.rollout.is_none());
        world.slow = None;
        world.steps(15).await;
        assert_eq!(world.running(), "v3 v3 v3");
    }
}

#[tokio::test(start_paused = true)]
async fn stable_version_does_not_grow_with_the_new_secret() {
    let autoscaled = |min: u32| {
        api("v1").replace("= 3", &format!("= {{ min = {min}, max = 9, requests = '1/s' }}"))
    };
    let mut world = faulty_world(&autoscaled(3)).await;
    change_secret(&world).await;
    world.run_until("api", Halted).await;
    let error = world.jobs.scale("shop", "api", 4, 0).await.unwrap_err().to_string();
    assert!(error.contains("would get the secret"), "{error}");
    assert!(world.jobs.restart("shop", None).await.is_err());
    for seconds in [30, 31] {
        world.load_for("api", seconds).await;
        let held = world.service("api").await.scaling.unwrap();
        assert!(held.to == 3 && held.reason.contains("would get the secret"), "{held:?}");
    }
    let plan = world.apply(&autoscaled(5)).await.to_string();
    assert!(plan.contains("grows to 5 instances only after its promotion"), "{plan}");
    world.run_until("api", Halted).await;
    assert_eq!(world.running(), "v1 v1 v1");
    world.jobs.promote_rollout("shop", "api", true).await.unwrap();
    world.steps(15).await;
    assert_eq!(world.running(), "v1 v1 v1 v1 v1");
}

#[tokio::test(start_paused = true)]
async fn stable_instance_with_the_new_files_is_no_baseline() {
    let manifest = |program| api(program) + "build = 'make'";
    let (mut world, mut rebuilt) = (faulty_world(&manifest("v1")).await, request(&manifest("v2")));
    rebuilt.params.builds.insert("api".into(), "new".into());
    world.deployer.apply(&world.jobs, &rebuilt).await.unwrap();
    assert!(world.jobs.scale("shop", "api", 4, 0).await.is_err());
    (world.crash, world.is_stable_faulty) = (Some("v1"), true);
    assert!(world.run_until("api", Halted).await.failure.unwrap().ends_with("allows 1%"));
}

#[tokio::test(start_paused = true)]
async fn step_passes_while_added_instances_start() {
    let mut world = World::start(&api("v1")).await;
    world.apply(&api("v2")).await;
    while world.run_until("api", Observing).await.step == 0 {
        world.steps(1).await;
    }
    world.slow = Some("v2");
    world.jobs.scale("shop", "api", 8, 0).await.unwrap();
    world.run_until("api", Promoted).await;
}

#[tokio::test(start_paused = true)]
async fn revert_restores_the_scaled_count() {
    for (scaled_during, expected) in [(None, 4), (Some(6), 6)] {
        let mut world = faulty_world(&api("v1")).await;
        world.jobs.scale("shop", "api", 4, 0).await.unwrap();
        world.apply(&api("v2").replace("= 3", "= 5")).await;
        if let Some(count) = scaled_during {
            world.jobs.scale("shop", "api", count, 0).await.unwrap();
        }
        world.run_until("api", Reverted).await;
        assert_eq!(world.service("api").await.summary.desired, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn revert_follows_a_renamed_manifest_but_not_a_moved_one() {
    for (path, phase) in [("/prod.toml", Reverted), ("/moved/app.toml", Halted)] {
        let (mut world, mut renamed) = (faulty_world(&api("v1")).await, request(&api("v2")));
        (renamed.params.app.path, renamed.params.force) = (path.into(), true);
        world.deployer.apply(&world.jobs, &renamed).await.unwrap();
        let reason = world.run_until("api", phase).await.halt_reason;
        assert!(reason.is_none_or(|reason| reason.contains("another directory")));
        assert_eq!(world.jobs.status("shop").await.unwrap().path.to_str(), Some(path));
    }
}

#[tokio::test(start_paused = true)]
async fn stable_version_ends_the_rollout_after_a_restart() {
    let mut world = World::start(&api("v1")).await;
    world.apply(&api("v2")).await;
    world.jobs.restart("shop", None).await.unwrap();
    assert!(world.apply(&api("v1")).await.rollouts.is_empty());
    world.run_until("api", Reverted).await;
}
