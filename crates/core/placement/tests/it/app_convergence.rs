//! Through any manifests and mishaps, to the app that the last manifest asks for.

use proptest::prelude::*;
use proptest::{array, collection, option};

use crate::app::{App, Entry, Manifest, SERVICES};
use crate::world::End;

/// Services go by their index in [`SERVICES`], instances by any number.
#[derive(Clone, Copy, Debug)]
enum Happening {
    /// The agent takes a step with the instance; with an end, the instance ends instead.
    Agent(usize, usize, Option<End>),
    Apply(Manifest),
    MissedProbe(usize, usize),
    Reconcile(usize),
    Restart(usize),
    /// All goes well for so many rounds.
    Rounds(u8),
    Time(u64),
}

fn manifest() -> impl Strategy<Value = Manifest> {
    let entry = (1_u32..3, any::<[bool; 3]>(), any::<bool>())
        .prop_map(|(instances, needs, is_edited)| Entry { instances, needs, is_edited });
    let services = array::uniform4(option::weighted(0.85, entry));
    let owners = array::uniform2(option::weighted(0.6, 0..SERVICES.len()));
    (services, owners).prop_map(|(services, owners)| Manifest { services, owners })
}

fn happening() -> impl Strategy<Value = Happening> {
    let service = || 0..SERVICES.len();
    let end =
        prop_oneof![4 => Just(None), 2 => Just(Some(End::Failed)), 1 => Just(Some(End::Good))];
    prop_oneof![
        8 => (service(), 0_usize..6, end).prop_map(|(of, at, end)| Happening::Agent(of, at, end)),
        2 => manifest().prop_map(Happening::Apply),
        3 => (service(), 0_usize..6).prop_map(|(of, at)| Happening::MissedProbe(of, at)),
        10 => service().prop_map(Happening::Reconcile),
        1 => service().prop_map(Happening::Restart),
        3 => (1_u8..6).prop_map(Happening::Rounds),
        3 => (1_u64..5_000).prop_map(Happening::Time),
    ]
}

fn instance(app: &App, service: usize, at: usize) -> Option<(&'static str, String)> {
    let (name, _) = SERVICES[service];
    let instances = &app.worlds.get(name)?.instances;
    Some((name, instances.keys().nth(at % instances.len().max(1))?.clone()))
}

fn happen(app: &mut App, happening: Happening) {
    match happening {
        Happening::Agent(service, at, end) => {
            let Some((name, id)) = instance(app, service, at) else { return };
            app.agent(name, &id, end);
        }
        Happening::Apply(manifest) => app.apply(&manifest),
        Happening::MissedProbe(service, at) => {
            let Some((name, id)) = instance(app, service, at) else { return };
            let world = app.worlds.get_mut(name).expect("it has an instance");
            world.statuses.entry(id).and_modify(|status| status.ready = false);
        }
        Happening::Reconcile(service) => drop(app.reconcile(SERVICES[service].0)),
        Happening::Restart(service) => {
            app.worlds.entry(SERVICES[service].0).and_modify(|world| world.job.restart_nonce += 1);
        }
        Happening::Rounds(count) => {
            for _ in 0..count {
                app.round();
            }
        }
        Happening::Time(ms) => app.pass(ms),
    }
}

fn running(manifest: &Manifest) -> App {
    let mut app = App::default();
    app.apply(manifest);
    app.assert_converges();
    app
}

proptest! {
    #[test]
    fn after_any_changes_and_mishaps_the_app_is_what_the_last_manifest_asks_for(
        first in manifest(),
        happenings in collection::vec(happening(), 0..80),
    ) {
        let mut app = running(&first);
        for happening in happenings {
            happen(&mut app, happening);
        }
        app.assert_converges();
    }

    #[test]
    fn a_new_version_that_keeps_failing_is_named_and_the_mended_one_runs(
        first in manifest(),
        second in manifest(),
        broken in 0..SERVICES.len(),
    ) {
        let mut second = second;
        let entry = second.services[broken].map_or([false; 3], |entry| entry.needs);
        second.services[broken] = Some(Entry { instances: 1, needs: entry, is_edited: true });
        let (name, _) = SERVICES[broken];
        let mut app = running(&first);
        app.apply(&second);
        app.broken = Some(name);
        let keeps_failing =
            |app: &App| app.worlds[name].instances.values().any(|instance| instance.failures >= 3);
        app.run_until(keeps_failing);
        let summary = app.worlds[name].summary();
        prop_assert!(keeps_failing(&app), "it is not tried: {summary:?}");
        let reason = summary.reason.unwrap_or_default();
        prop_assert!(reason.starts_with("exited with code 3"), "its failure is not named: {reason}");

        app.broken = None;
        app.edit(name);
        app.assert_converges();
    }
}
