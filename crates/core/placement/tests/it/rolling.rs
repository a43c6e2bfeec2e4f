//! A new version takes over slot by slot, and never at the cost of what serves.

use proptest::prelude::*;
use synod_placement::{Desired, JobSummary, Phase, ServiceState};
use synod_spec::{Kind, Need, NeedCondition};

use crate::world::{End, World, job};

/// How the new version behaves at each step of its agent.
fn behaviour() -> impl Strategy<Value = Vec<(usize, Option<End>)>> {
    let end = prop_oneof![3 => Just(None), 1 => Just(Some(End::Failed))];
    proptest::collection::vec((0_usize..8, end), 0..150)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn start_first_keeps_every_wanted_instance_ready(
        wanted in 1_u32..5,
        steps in behaviour(),
    ) {
        let mut world = World::new(job(Kind::Service, wanted, None));
        world.settle();
        world.job.version = "v2".into();
        for (at, end) in steps {
            world.step();
            prop_assert!(world.ready() >= wanted as usize, "{world:#?}");
            world.now_ms += 300;
            let id = world.instances.keys().nth(at % world.instances.len()).cloned().unwrap();
            // What serves stays well; what is new may fail before it serves.
            let serves = world.statuses.get(&id).is_some_and(|status| status.ready);
            world.agent(&id, end.filter(|_| !serves));
        }
        world.settle();
        world.assert_ideal();
    }

    #[test]
    fn stop_first_gives_up_one_slot_at_a_time(
        wanted in 1_u32..5,
        steps in behaviour(),
    ) {
        let mut world = World::new(job(Kind::Service, wanted, Some(8080)));
        world.settle();
        world.job.version = "v2".into();
        for (at, end) in steps {
            world.step();
            prop_assert!(world.ready() + 1 >= wanted as usize, "{world:#?}");
            world.now_ms += 300;
            let id = world.instances.keys().nth(at % world.instances.len()).cloned();
            if let Some(id) = id {
                let serves = world.statuses.get(&id).is_some_and(|status| status.ready);
                world.agent(&id, end.filter(|_| !serves));
            }
        }
        world.settle();
        world.assert_ideal();
    }
}

#[test]
fn a_stuck_version_is_superseded_while_the_last_good_one_serves() {
    let mut world = World::new(job(Kind::Service, 1, None));
    world.settle();
    world.job.version = "stuck".into();
    world.step();
    let stuck = world.instances.values().find(|i| i.version == "stuck").unwrap().id.clone();
    world.agent(&stuck, None);
    assert_eq!(world.summary().state, ServiceState::Updating);
    world.job.version = "good".into();
    world.step();
    assert_eq!(world.instances[&stuck].desired, Desired::Stop);
    assert!(world.instances.values().any(|i| i.version == "v1" && i.desired == Desired::Run));
    world.settle();
    world.assert_ideal();
}

#[test]
fn an_update_is_over_when_the_gateway_has_let_go_of_the_old_version() {
    let mut world = World::new(job(Kind::Service, 1, None));
    world.settle();
    let old = world.instances.keys().next().unwrap().clone();
    world.job.version = "v2".into();
    world.step();
    let new = world.instances.keys().find(|id| **id != old).unwrap().clone();
    let yet = format!("{old} serves until the new one is ready");
    assert_eq!(world.summary().reason, Some(yet));
    while !world.statuses.get(&new).is_some_and(|status| status.ready) {
        world.agent(&new, None);
    }
    assert_eq!(world.summary().state, ServiceState::Updating, "both serve");
    world.step();
    assert_eq!(world.summary().state, ServiceState::Updating, "the gateway may use it yet");
    world.agent(&old, None);
    assert_eq!(world.summary().state, ServiceState::Ready, "nobody waits for one that rests");
    world.now_ms = world.wake_at_ms.unwrap();
    world.step();
    world.agent(&old, None);
    assert_eq!(world.statuses[&old].phase, Phase::Draining);
    assert_eq!(world.summary().state, ServiceState::Updating, "the gateway may use it yet");
    assert_eq!(world.summary().reason, Some(format!("{old} is ending")));
    world.agent(&old, None);
    assert_eq!(world.statuses[&old].phase, Phase::Stopping);
    assert_eq!(world.summary().state, ServiceState::Ready);
}

/// An update whose new instance has just become ready. Names the old one, which rests, and the new one.
fn with_one_that_rests() -> (World, String, String) {
    let mut world = World::new(job(Kind::Service, 1, None));
    world.settle();
    let old = world.instances.keys().next().unwrap().clone();
    world.job.version = "v2".into();
    world.step();
    let new = world.instances.keys().find(|id| **id != old).unwrap().clone();
    while !world.statuses.get(&new).is_some_and(|status| status.ready) {
        world.agent(&new, None);
    }
    world.step();
    world.agent(&old, None);
    assert!(!world.statuses[&old].ready && world.instances[&old].desired == Desired::Run);
    (world, old, new)
}

#[test]
fn a_version_that_fails_right_after_it_was_ready_gives_the_requests_back() {
    let (mut world, old, new) = with_one_that_rests();
    world.agent(&new, Some(End::Failed));
    world.step();
    world.agent(&old, None);
    assert!(world.statuses[&old].ready);
    world.settle();
    world.assert_ideal();
}

#[test]
fn a_change_that_is_taken_back_at_once_has_the_one_that_rests_serve_again() {
    let (mut world, old, _) = with_one_that_rests();
    world.job.version = world.instances[&old].version.clone();
    world.settle();
    world.assert_ideal();
    assert!(world.statuses[&old].ready && world.instances.keys().eq([&old]));
}

#[test]
fn what_somebody_restarts_ends_as_soon_as_the_next_one_is_ready() {
    let mut world = World::new(job(Kind::Service, 1, None));
    world.settle();
    let old = world.instances.keys().next().unwrap().clone();
    world.job.restart_nonce += 1;
    world.job.asked_nonce = world.job.restart_nonce;
    while world.ready() < 2 {
        world.step();
        world
            .instances
            .keys()
            .cloned()
            .collect::<Vec<_>>()
            .iter()
            .for_each(|id| world.agent(id, None));
    }
    world.step();
    assert_eq!(world.instances[&old].desired, Desired::Stop);
}

#[test]
fn after_a_failure_the_new_version_has_to_last_before_the_old_one_ends() {
    let mut world = World::new(job(Kind::Service, 1, None));
    world.settle();
    let old = world.instances.keys().next().unwrap().clone();
    world.job.version = "v2".into();
    world.step();
    let newest = |world: &World| world.instances.keys().find(|id| **id != old).unwrap().clone();
    let new = newest(&world);
    world.agent(&new, None);
    world.agent(&new, Some(End::Failed));
    world.step();
    world.now_ms = world.wake_at_ms.unwrap();
    world.step();
    let next = newest(&world);
    while !world.statuses.get(&next).is_some_and(|status| status.ready) {
        world.agent(&next, None);
    }
    world.step();
    assert_eq!(world.instances[&old].desired, Desired::Run, "it may fail as the one before did");
    world.now_ms = world.wake_at_ms.unwrap();
    world.step();
    assert_eq!(world.instances[&old].desired, Desired::Stop);
}

#[test]
fn an_instance_that_does_not_serve_is_replaced_at_once() {
    let mut world = World::new(job(Kind::Service, 3, None));
    world.step();
    world.job.version = "v2".into();
    world.step();
    let old = world.instances.values().filter(|i| i.version == "v1");
    assert!(old.clone().count() == 3 && { old }.all(|i| i.desired == Desired::Stop));
    assert_eq!(world.instances.values().filter(|i| i.version == "v2").count(), 3);
}

#[test]
fn what_stops_first_serves_until_its_successor_lacks_nothing_else() {
    let mut shop = job(Kind::Service, 2, Some(8080));
    let condition = NeedCondition::Done;
    shop.spec.needs = vec![Need { service: "migrate".into(), condition }];
    let mut world = World::new(shop);
    let task = job(Kind::Task, 1, None);
    let done = JobSummary { service: "migrate".into(), ..World::new(task).summary() };
    let done = JobSummary { state: ServiceState::Done, ready: 1, ..done };
    world.needs.insert("migrate".into(), done.clone());
    world.settle();

    let running = JobSummary { state: ServiceState::Running, ready: 0, ..done.clone() };
    world.needs.insert("migrate".into(), running);
    world.job.version = "v2".into();
    world.settle();
    assert_eq!(world.ready(), 2, "nobody has ended");
    assert_eq!(world.summary().state, ServiceState::Updating);
    assert_eq!(world.summary().reason.unwrap(), "task migrate is not done");
    world.needs.insert("migrate".into(), done);
    world.settle();
    world.assert_ideal();
}

#[test]
fn a_database_ends_for_the_task_that_prepares_its_directory() {
    let mut database = job(Kind::Service, 1, None);
    let condition = NeedCondition::Done;
    database.spec.needs = vec![Need { service: "init".into(), condition }];
    let mut world = World::new(database);
    let task = job(Kind::Task, 1, None);
    let init = JobSummary { service: "init".into(), ..World::new(task).summary() };
    let done = JobSummary { state: ServiceState::Done, ready: 1, ..init.clone() };
    world.needs.insert("init".into(), done.clone());
    world.settle();
    assert_eq!(world.ready(), 1);

    world.needs.insert("init".into(), JobSummary { state: ServiceState::Starting, ..init });
    world.lends_data = true;
    world.settle();
    assert!(!world.instances.values().any(|instance| world.occupies(instance)));
    assert_eq!(world.summary().reason.unwrap(), "task init is not done");

    world.needs.insert("init".into(), done);
    world.lends_data = false;
    world.settle();
    world.assert_ideal();
}

#[test]
fn a_fixed_port_is_free_before_it_is_taken_again() {
    let mut world = World::new(job(Kind::Service, 1, Some(8080)));
    world.settle();
    let old = world.instances.keys().next().unwrap().clone();
    world.job.version = "v2".into();
    world.step();
    for phase in [Phase::Draining, Phase::Stopping] {
        world.agent(&old, None);
        assert_eq!(world.statuses[&old].phase, phase);
        assert!(world.step().actions.is_empty(), "the port is still taken");
    }
    world.agent(&old, None);
    world.step();
    assert_eq!(world.instances.values().next().unwrap().version, "v2");
}

#[test]
fn a_task_that_is_under_way_ends_before_its_new_version_starts() {
    let mut world = World::new(job(Kind::Task, 1, None));
    world.step();
    let old = world.instances.keys().next().unwrap().clone();
    world.agent(&old, None);
    world.job.version = "v2".into();
    world.step();
    assert_eq!(world.instances[&old].desired, Desired::Run);
    let reason = world.summary().reason.unwrap();
    assert!(reason.contains("has not ended") && reason.contains("synod restart order"), "{reason}");

    // Whoever asks for a restart means the run that is under way.
    let mut restarted = world.clone();
    restarted.job.restart_nonce += 1;
    restarted.job.asked_nonce = restarted.job.restart_nonce;
    restarted.step();
    assert_eq!(restarted.instances[&old].desired, Desired::Stop);
    restarted.settle();
    restarted.assert_ideal();

    world.agent(&old, Some(End::Good));
    world.settle();
    world.assert_ideal();
}

#[test]
fn what_is_new_waits_for_the_new_version_of_what_it_needs_and_a_restart_does_not() {
    let mut shop = job(Kind::Service, 1, None);
    let condition = NeedCondition::Ready;
    shop.spec.needs = vec![Need { service: "stock".into(), condition }];
    let mut world = World::new(shop);
    let mut stock = JobSummary { service: "stock".into(), ..world.summary() };
    (stock.state, stock.ready) = (ServiceState::Ready, 1);
    world.needs.insert("stock".into(), stock.clone());
    world.settle();

    stock.state = ServiceState::Updating;
    world.needs.insert("stock".into(), stock.clone());
    let first = world.instances.keys().next().unwrap().clone();
    world.agent(&first, Some(End::Failed));
    world.settle();
    assert_eq!(world.ready(), 1, "a crash is mended during an update elsewhere");

    world.job.version = "v2".into();
    world.settle();
    assert_eq!(world.summary().reason.unwrap(), "stock is being updated");
    stock.state = ServiceState::Ready;
    world.needs.insert("stock".into(), stock);
    world.settle();
    world.assert_ideal();
}

#[test]
fn an_old_instance_that_misses_a_probe_stays_until_the_new_one_is_ready() {
    let mut world = World::new(job(Kind::Service, 2, None));
    world.settle();
    let old: Vec<_> = world.instances.keys().cloned().collect();
    world.job.version = "v2".into();
    // The one that has stopped answering is replaced first.
    world.statuses.get_mut(&old[1]).unwrap().ready = false;
    world.step();
    let new = world.instances.values().find(|instance| instance.version == "v2").unwrap();
    let (new, slot) = (new.id.clone(), new.slot);
    assert_eq!(slot, world.instances[&old[1]].slot);
    world.agent(&new, None);
    world.step();
    assert_eq!(old.iter().filter(|id| world.instances[*id].desired == Desired::Run).count(), 2);
    world.agent(&new, None);
    world.step();
    assert_eq!(world.instances[&old[1]].desired, Desired::Stop);
    world.settle();
    world.assert_ideal();
}

#[test]
fn a_task_is_left_to_finish_also_for_an_edited_script() {
    let mut world = World::new(job(Kind::Task, 1, None));
    world.step();
    let old = world.instances.keys().next().unwrap().clone();
    world.agent(&old, None);
    world.job.restart_nonce += 1;
    world.step();
    assert_eq!(world.instances[&old].desired, Desired::Run);
}

#[test]
fn a_service_that_crashes_comes_back_although_the_next_migration_fails() {
    let mut web = job(Kind::Service, 1, None);
    web.spec.needs = vec![Need { service: "migrate".into(), condition: NeedCondition::Done }];
    let mut world = World::new(web);
    let (service, kind, state) = ("migrate".into(), Kind::Task, ServiceState::Done);
    let done = JobSummary { service, kind, state, ..world.summary() };
    world.needs.insert("migrate".into(), done.clone());
    world.settle();

    world.needs.insert("migrate".into(), JobSummary { state: ServiceState::Failed, ..done });
    let first = world.instances.keys().next().unwrap().clone();
    world.agent(&first, Some(End::Failed));
    world.settle();
    assert_eq!(world.ready(), 1);
}
