//! An app's builds in one directory.
//!
//! These builds see each other's outputs, so their inputs are recorded once, after all have run. A
//! build may also overwrite the outputs of commands that ran there earlier.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use synod_base::Digest;
use synod_operation::{Interrupts, Reporter};
use synod_spec::{App, Build, Service, Template};

use super::inputs::{BuildInputs, BuildRecord, InputExclusions};
use super::run::run;
use super::{BuildPolicy, runs_stored_copy};

/// A directory with its build commands and the services of each command.
pub(super) struct BuildDir<'a> {
    records_dir: PathBuf,
    exclusions: &'a InputExclusions,
    dir: &'a Path,
    secret_variables: Vec<&'a str>,
    builds: BTreeMap<&'a str, Vec<(&'a Service, &'a Build)>>,
}

impl<'a> BuildDir<'a> {
    /// Returns the app's build directories, sorted by path.
    pub(super) fn all(
        app: &'a App,
        records_dir: &Path,
        exclusions: &'a InputExclusions,
    ) -> Vec<Self> {
        let mut build_dirs = BTreeMap::<&Path, Self>::new();
        for service in app.services.values() {
            let Some(build) = &service.build else { continue };
            let build_dir = build_dirs.entry(&service.dir).or_insert_with(|| Self {
                records_dir: records_dir.to_owned(),
                exclusions,
                dir: &service.dir,
                secret_variables: app.secret_variables().collect(),
                builds: BTreeMap::new(),
            });
            build_dir.builds.entry(&build.command).or_default().push((service, build));
        }
        build_dirs.into_values().collect()
    }

    /// Returns the path of the lock that serializes builds in this directory.
    pub(super) fn lock_path(&self) -> PathBuf {
        self.path("lock")
    }

    /// Returns the services whose builds are out of date, with their commands.
    pub(super) fn stale(&self) -> Vec<(&'a str, &'a str)> {
        let current_inputs = self.inputs();
        let stale =
            self.builds.iter().filter(|(command, _)| !self.is_up_to_date(command, &current_inputs));
        stale
            .flat_map(|(command, services)| {
                services.iter().map(|(service, _)| (&*service.name, *command))
            })
            .collect()
    }

    pub(super) async fn build(
        &self,
        policy: BuildPolicy,
        reporter: &dyn Reporter,
        interrupts: &mut Interrupts,
    ) -> Result<()> {
        let before = self.inputs();
        let needs_build =
            |command: &&str| policy == BuildPolicy::Always || !self.is_up_to_date(command, &before);
        let stale: Vec<&str> = self.builds.keys().copied().filter(needs_build).collect();
        let last: BTreeMap<&str, Option<BuildRecord>> =
            self.builds.keys().map(|command| (*command, self.record(command))).collect();
        if stale.is_empty() {
            let records = last.iter().filter_map(|(command, last)| Some((command, last.as_ref()?)));
            for (command, record) in records {
                if let Some(record) = record.upgraded(command, &before) {
                    self.write(command, &record)?;
                }
            }
            return Ok(());
        }
        self.invalidate(&stale)?;
        let services = self.builds.values().flatten();
        let programs: BTreeSet<_> = services.flat_map(|(service, _)| run_paths(service)).collect();
        let record = |command: &str, after: &BuildInputs| {
            BuildRecord::new(command, &before, after, last[command].as_ref(), &programs)
        };
        for command in &stale {
            let (service, build) = self.builds[command][0];
            if let Err(error) = run(
                service,
                build,
                &self.path("process"),
                &self.secret_variables,
                reporter,
                interrupts,
            )
            .await
            {
                self.write(
                    command,
                    &record(command, &self.inputs()).into_failed(last[command].as_ref()),
                )?;
                return Err(error);
            }
        }
        let after = self.inputs();
        last.keys().try_for_each(|command| self.write(command, &record(command, &after)))
    }

    /// Returns whether a stale build is worth running, and the current inputs.
    pub(super) fn scan(&self) -> (bool, BuildInputs) {
        let current_inputs = self.inputs();
        let fails = |command: &str| {
            self.record(command).is_some_and(|last| last.has_failed_with(command, &current_inputs))
        };
        let mut commands = self.builds.keys();
        (
            commands
                .any(|command| !self.is_up_to_date(command, &current_inputs) && !fails(command)),
            current_inputs,
        )
    }

    /// Invalidates the records of the `stale` commands, so that an aborted build reruns, and those
    /// of former commands, whose outputs may be overwritten.
    fn invalidate(&self, stale: &[&str]) -> Result<()> {
        let path = self.path("commands.json");
        let others: BTreeSet<String> = fs::read(&path)
            .ok()
            .and_then(|text| serde_json::from_slice(&text).ok())
            .unwrap_or_default();
        let others = others.iter().map(String::as_str);
        let others = others.filter(|command| !self.builds.contains_key(command));
        for command in stale.iter().copied().chain(others) {
            self.write(command, &BuildRecord::stale(self.record(command)))?;
        }
        let commands: BTreeSet<_> = self.builds.keys().collect();
        let text =
            serde_json::to_vec(&commands).context("failed to serialize the build commands")?;
        fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))
    }

    /// Returns whether the inputs are unchanged and all outputs still exist.
    fn is_up_to_date(&self, command: &str, current_inputs: &BuildInputs) -> bool {
        let programs_exist =
            self.builds[command].iter().all(|(service, _)| program_exists(service));
        programs_exist
            && self.record(command).is_some_and(|last| last.is_up_to_date(command, current_inputs))
    }

    fn inputs(&self) -> BuildInputs {
        let mut inputs = BuildInputs::read(self.dir, self.exclusions);
        for command in self.builds.keys() {
            inputs.add_referenced(self.dir, command, self.exclusions);
        }
        inputs
    }

    fn record(&self, command: &str) -> Option<BuildRecord> {
        BuildRecord::read(&BuildRecord::path(&self.records_dir, self.dir, command))
    }

    fn write(&self, command: &str, record: &BuildRecord) -> Result<()> {
        record.write(&BuildRecord::path(&self.records_dir, self.dir, command))
    }

    fn path(&self, extension: &str) -> PathBuf {
        let mut digest = Digest::default();
        digest.add(self.dir.as_os_str().as_encoded_bytes());
        self.records_dir.join(format!("{digest}.{extension}"))
    }
}

/// Returns each literal word of `run` as a path in the artifact or `dir`. The paths need not exist.
pub(super) fn run_paths(service: &Service) -> Vec<PathBuf> {
    let words = service.run.iter().filter_map(Template::as_literal);
    let dir = service.artifact.as_ref().map_or(&service.dir, |artifact| &artifact.path);
    words.map(|word| dir.join(word)).collect()
}

fn program_exists(service: &Service) -> bool {
    if runs_stored_copy(service) {
        return service.artifact.as_ref().is_none_or(|artifact| artifact.path.exists());
    }
    let program = service.run.first().and_then(Template::as_literal);
    let program = program.filter(|program| program.contains('/'));
    program.is_none_or(|program| service.dir.join(program).exists())
}
