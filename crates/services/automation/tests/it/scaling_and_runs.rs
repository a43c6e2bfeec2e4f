use synod_placement::RunOutcome;

use crate::world::World;

fn api(program: &str, keys: &str) -> String {
    format!("[service.api]\nrun = '{program}'\nports.http = 'auto'\n{keys}")
}

#[tokio::test(start_paused = true)]
async fn scaled_count_stays_until_the_manifest_changes_it() {
    let world = World::start(&api("v1", "instances = 2")).await;
    assert_eq!(world.jobs.scale("shop", "api", 5, 0).await.unwrap(), 2);
    for (instances, expected) in [("2", 5), ("{ max = 4, cpu = '50%' }", 4), ("1", 1)] {
        world.apply(&api("v2", &format!("instances = {instances}"))).await;
        assert_eq!(world.service("api").await.summary.desired, expected);
    }
    assert!(world.jobs.scale("shop", "api", 0, 0).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn update_replaces_several_instances_at_once() {
    let keys = "instances = 5\nupdate.parallel = 2";
    let mut world = World::start(&api("v1", keys)).await;
    world.apply(&api("v2", keys)).await;
    let mut batches = Vec::new();
    for _ in 0..10 {
        world.steps(1).await;
        batches.extend(Some(std::mem::take(&mut world.starts).len()).filter(|count| *count > 0));
    }
    assert_eq!(batches, [2, 2, 1]);
}

#[tokio::test(start_paused = true)]
async fn each_occurrence_runs_once_although_leaders_change() {
    let task =
        "[service.job]\nkind = 'task'\nrun = 'job'\nschedule = '*/10 * * * * *'\nhistory = 2";
    let mut world = World::start(task).await;
    world.jobs.start_run("shop", "job", &["a b".into()], 0).await.unwrap();
    world.steps(28).await;
    assert_eq!(world.starts, ["job,a b", "job", "job", "job"]);
    let status = world.service("job").await;
    let runs = status.runs.list.into_iter().map(|run| (run.number, run.end.unwrap().outcome));
    assert_eq!(Vec::from_iter(runs), [(3, RunOutcome::Succeeded), (4, RunOutcome::Succeeded)]);
    assert_eq!((status.instances.len(), status.exited_runs.len()), (0, 2));
}

#[tokio::test(start_paused = true)]
async fn arguments_that_a_shell_would_drop_are_refused() {
    let world = World::start("[service.job]\nkind = 'task'\nrun = ['sh', '-c', './purge']").await;
    let error = world.jobs.start_run("shop", "job", &["--dry-run".into()], 0).await.unwrap_err();
    assert!(error.to_string().contains("would not pass the arguments on"), "{error}");
}
