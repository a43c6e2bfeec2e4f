//! Runs random sequences of changes, with faults and races, against a sequential model.

use std::collections::BTreeMap;

use proptest::prelude::*;
use synod_placement::{JobState, SecretBinding};
use synod_secrets::SecretChange;
use synod_testkit::{Availability, WritePhase};

use super::fixture::{Fixture, READER, prices, request, shop};
use crate::{ConfigChange, DeployRequest};

type Prices = (u64, u64);

#[derive(Clone, Copy, Debug)]
enum Command {
    Down(&'static str),
    Finish,
    Restart,
    /// Rolls back to the first release.
    Restore,
    Rotate,
    Set(Prices),
    Stop,
    Undo,
    Up(Prices),
    UpReader,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    None,
    OvertakenBy(Command),
    RequestLost,
    ResponseLost,
}

struct Model {
    source: Prices,
    versions: Vec<Prices>,
    secret: SecretBinding,
    is_stopped: bool,
    is_running: BTreeMap<&'static str, bool>,
    releases: BTreeMap<&'static str, u64>,
}

impl Model {
    fn step(&mut self, command: Command) {
        let (count, secret, was_stopped) = (self.versions.len(), self.secret, self.is_stopped);
        let was_running = self.is_running.clone();
        match command {
            Command::Down(app) => drop(self.is_running.insert(app, false)),
            Command::Finish => self.secret.previous = None,
            Command::Restart => self.is_stopped = false,
            Command::Restore if !was_running["shop"] => return,
            Command::Restore => {
                self.source = self.versions[0];
                self.versions.push(self.source);
            }
            Command::Set(prices) => self.versions.push(prices),
            Command::Rotate if secret.previous.is_none() => {
                self.secret =
                    SecretBinding { version: secret.version + 1, previous: Some(secret.version) };
            }
            Command::Stop => self.is_stopped = true,
            Command::Undo if count > 1 => self.versions.push(self.versions[count - 2]),
            Command::Up(prices) if prices != self.source => {
                self.source = prices;
                self.versions.push(prices);
            }
            Command::UpReader => drop(self.is_running.insert("reader", true)),
            Command::Rotate | Command::Undo | Command::Up(_) => {}
        }
        self.versions.dedup();
        let is_apply = matches!(command, Command::Restore | Command::Up(_));
        if is_apply {
            self.is_running.insert("shop", true);
            self.is_stopped = false;
        }
        let changes_shop = self.secret != secret || is_apply && was_stopped;
        for (app, releases) in &mut self.releases {
            let is_changed =
                self.versions.len() > count || !was_running[app] || *app == "shop" && changes_shop;
            *releases += u64::from(self.is_running[app] && is_changed);
        }
    }

    /// Returns the values that a service reads only at startup.
    fn startup_values(&self, service: &str) -> [u64; 3] {
        let (a, b) = *self.versions.last().unwrap();
        match service {
            "rolled" => [a, b, self.secret.previous.unwrap_or(0)],
            "variable" => [a, 0, self.secret.version],
            "web" => [0, b, 0],
            _ => [0; 3],
        }
    }

    async fn check_heads_and_releases(&self, fixture: &Fixture) {
        let deployer = fixture.deployer();
        let history = deployer.configs().history("shop", "prices").await.unwrap();
        assert_eq!(deployer.configs().get("shop", "prices", None).await.unwrap(), history[0]);
        let texts: Vec<_> =
            history.iter().rev().map(|version| version.content.base.clone()).collect();
        assert_eq!(texts, self.versions.iter().map(|(a, b)| prices(*a, *b)).collect::<Vec<_>>());
        assert_eq!(deployer.secrets().bindings("shop").await.unwrap().0["db"], self.secret);
        for (app, config) in [("shop", "prices"), ("reader", "shared")] {
            let releases = deployer.releases().list(app).await.unwrap();
            assert_eq!(releases.len() as u64, self.releases[app], "{app}");
            if self.is_running[app] {
                let bindings = &releases[0].bindings;
                assert_eq!(bindings.configs[config].version, history[0].number);
                assert_eq!(bindings.secrets.get("db"), (app == "shop").then_some(&self.secret));
            }
        }
    }

    /// Also checks that job versions and startup values correspond one to one across `seen`.
    async fn check_jobs(&self, fixture: &Fixture, seen: &mut Vec<(String, [u64; 3], String)>) {
        for (name, job) in fixture.stored_jobs().await {
            assert_eq!(job.state != JobState::Remove, self.is_running[&*job.app]);
            if job.state == JobState::Remove {
                continue;
            }
            assert_eq!(job.state == JobState::Stop, name == "variable" && self.is_stopped);
            assert!(job.bindings.configs.keys().eq(job.spec.config_names()));
            assert!(job.bindings.secrets.keys().eq(job.spec.secret_names()));
            assert!(
                job.bindings
                    .configs
                    .values()
                    .all(|config| config.version == self.versions.len() as u64)
            );
            assert!(job.bindings.secrets.values().all(|secret| *secret == self.secret));
            let values = self.startup_values(&name);
            for (_, old_values, version) in seen.iter().filter(|old| old.0 == name) {
                assert_eq!(*old_values == values, *version == job.version, "{name}");
            }
            seen.push((name, values, job.version));
        }
    }
}

/// Ignores the result: the state shows whether the command took effect.
async fn execute(fixture: &Fixture, command: Command) {
    match command {
        Command::Down(app) => drop(fixture.jobs.down(app).await),
        Command::Finish => drop(fixture.secret(SecretChange::Finish).await),
        Command::Restart => drop(fixture.jobs.restart("shop", Some("variable")).await),
        Command::Restore => {
            drop(
                fixture.apply(DeployRequest { rollback_to: Some(1), ..shop(&prices(1, 1)) }).await,
            );
        }
        Command::Rotate => drop(fixture.secret(SecretChange::Rotate(None)).await),
        Command::Set((a, b)) => drop(fixture.set(&prices(a, b)).await),
        Command::Stop => drop(fixture.jobs.stop("shop", "variable").await),
        Command::Undo => drop(fixture.change(ConfigChange::Rollback { to: None }, None).await),
        Command::Up((a, b)) => drop(fixture.apply(shop(&prices(a, b))).await),
        Command::UpReader => drop(fixture.apply(request(READER)).await),
    }
}

async fn run(steps: Vec<(Command, Fault)>) {
    let (fixture, mut seen) = (Fixture::with_shop().await, Vec::new());
    let mut model = Model {
        source: (1, 1),
        versions: vec![(1, 1)],
        secret: SecretBinding { version: 1, previous: None },
        is_stopped: false,
        is_running: [("shop", true), ("reader", false)].into(),
        releases: [("shop", 1), ("reader", 0)].into(),
    };
    for (command, fault) in steps {
        let execution = execute(&fixture, command);
        match fault {
            Fault::None => execution.await,
            Fault::OvertakenBy(winner) => {
                if fixture.race(execution, execute(&fixture, winner)).await.1.is_some() {
                    model.step(winner);
                }
            }
            Fault::RequestLost => {
                drop(fixture.store.hold_txn(WritePhase::Before, |_| true));
                execution.await;
                drop(fixture.store.hold_txn(WritePhase::Before, |_| false));
            }
            Fault::ResponseLost => {
                fixture.store.set_availability(Availability::ResponsesLost);
                execution.await;
                fixture.store.set_availability(Availability::Available);
            }
        }
        if !matches!(fault, Fault::RequestLost) {
            model.step(command);
        }
        model.check_heads_and_releases(&fixture).await;
        model.check_jobs(&fixture, &mut seen).await;
    }
}

fn command() -> impl Strategy<Value = Command> {
    use Command::{Down, Finish, Restart, Restore, Rotate, Set, Stop, Undo, Up, UpReader};
    let prices = || (1..3_u64, 1..3_u64);
    prop_oneof![
        8 => prop::sample::select(vec![Down("reader"), Down("shop"), Finish, Restart, Rotate, Stop, Undo, UpReader]),
        1 => Just(Restore),
        2 => prices().prop_map(Set),
        2 => prices().prop_map(Up),
    ]
}

fn fault() -> impl Strategy<Value = Fault> {
    prop_oneof![
        prop::sample::select(vec![Fault::None, Fault::RequestLost, Fault::ResponseLost]),
        command().prop_map(Fault::OvertakenBy),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn jobs_heads_and_releases_always_agree(steps in prop::collection::vec((command(), fault()), 1..30)) {
        tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(run(steps));
    }
}
