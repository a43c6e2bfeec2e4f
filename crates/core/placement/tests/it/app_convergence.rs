//! An app converges to its last manifest after any sequence of manifests and failures.

use proptest::prelude::*;
use proptest::{array, collection, option};

use crate::app::{AppModel, ModelManifest, ModelService, SERVICES};
use crate::model::SimulatedExit;

/// Services are identified by their index in [`SERVICES`], and instances by an index modulo their
/// count.
#[derive(Clone, Copy, Debug)]
enum AppModelEvent {
    /// The agent advances the instance by one step, or the instance exits as given.
    Agent(usize, usize, Option<SimulatedExit>),
    Apply(ModelManifest),
    MissedProbe(usize, usize),
    Reconcile(usize),
    Restart(usize),
    /// Runs this many rounds without failures.
    Rounds(u8),
    Time(u64),
}

fn manifest() -> impl Strategy<Value = ModelManifest> {
    let entry = (1_u32..3, any::<[bool; 3]>(), any::<bool>())
        .prop_map(|(instances, needs, is_edited)| ModelService { instances, needs, is_edited });
    let services = array::uniform4(option::weighted(0.85, entry));
    let owners = array::uniform2(option::weighted(0.6, 0..SERVICES.len()));
    (services, owners)
        .prop_map(|(services, owners)| ModelManifest { services, port_owners: owners })
}

fn any_event() -> impl Strategy<Value = AppModelEvent> {
    let service = || 0..SERVICES.len();
    let exit = prop_oneof![4 => Just(None), 2 => Just(Some(SimulatedExit::Failed)), 1 => Just(Some(SimulatedExit::Success))];
    prop_oneof![
        8 => (service(), 0_usize..6, exit).prop_map(|(service, index, exit)| AppModelEvent::Agent(service, index, exit)),
        2 => manifest().prop_map(AppModelEvent::Apply),
        3 => (service(), 0_usize..6).prop_map(|(service, index)| AppModelEvent::MissedProbe(service, index)),
        10 => service().prop_map(AppModelEvent::Reconcile),
        1 => service().prop_map(AppModelEvent::Restart),
        3 => (1_u8..6).prop_map(AppModelEvent::Rounds),
        3 => (1_u64..5_000).prop_map(AppModelEvent::Time),
    ]
}

fn instance(app: &AppModel, service: usize, index: usize) -> Option<(&'static str, String)> {
    let (name, _) = SERVICES[service];
    let instances = &app.jobs.get(name)?.instances;
    Some((name, instances.keys().nth(index % instances.len().max(1))?.clone()))
}

fn apply_event(app: &mut AppModel, event: AppModelEvent) {
    match event {
        AppModelEvent::Agent(service, index, exit) => {
            let Some((name, id)) = instance(app, service, index) else { return };
            app.step_agent(name, &id, exit);
        }
        AppModelEvent::Apply(manifest) => app.apply(&manifest),
        AppModelEvent::MissedProbe(service, index) => {
            let Some((name, id)) = instance(app, service, index) else { return };
            let model = app.jobs.get_mut(name).expect("service exists");
            model.statuses.entry(id).and_modify(|status| status.ready = false);
        }
        AppModelEvent::Reconcile(service) => drop(app.reconcile(SERVICES[service].0)),
        AppModelEvent::Restart(service) => {
            app.jobs.entry(SERVICES[service].0).and_modify(|model| model.job.restart_nonce += 1);
        }
        AppModelEvent::Rounds(count) => {
            for _ in 0..count {
                app.round();
            }
        }
        AppModelEvent::Time(ms) => app.advance_time(ms),
    }
}

fn running_app(manifest: &ModelManifest) -> AppModel {
    let mut app = AppModel::default();
    app.apply(manifest);
    app.assert_converges();
    app
}

proptest! {
    #[test]
    fn converges_to_last_manifest(
        first in manifest(),
        events in collection::vec(any_event(), 0..80),
    ) {
        let mut app = running_app(&first);
        for event in events {
            apply_event(&mut app, event);
        }
        app.assert_converges();
    }

    #[test]
    fn reports_failing_version_and_runs_fixed_one(
        first in manifest(),
        second in manifest(),
        broken in 0..SERVICES.len(),
    ) {
        let mut second = second;
        let needs = second.services[broken].map_or([false; 3], |needs| needs.needs);
        second.services[broken] = Some(ModelService { instances: 1, needs, is_edited: true });
        let (name, _) = SERVICES[broken];
        let mut app = running_app(&first);
        app.apply(&second);
        app.broken_service = Some(name);
        let keeps_failing =
            |app: &AppModel| app.jobs[name].instances.values().any(|instance| instance.failures >= 3);
        app.run_until(keeps_failing);
        let summary = app.jobs[name].summary();
        prop_assert!(keeps_failing(&app), "the new version was not retried: {summary:?}");
        let reason = summary.reason.unwrap_or_default();
        prop_assert!(reason.starts_with("exited with code 3"), "the failure was not reported: {reason}");

        app.broken_service = None;
        app.edit(name);
        app.assert_converges();
    }
}
