//! Chooses the environments of a rollback, which never come from the shell that requests it.
//!
//! A service keeps its saved environment. One that comes back, or needs more than it has, gets a
//! copy of a saved environment, completed from the env files as they are now.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use synod_jobs::CallerEnvironment;
use synod_placement::{CallerEnvRef, Job};
use synod_spec::{App, Service};
use synod_store::BoxFuture;

use super::{ApplyCaller, EnvironmentStore, SuppliedEnvironment, references};

/// The [`CallerEnvironment`] of a rollback.
#[derive(Debug)]
pub struct RollbackCaller {
    /// The services that keep their environment.
    kept: BTreeSet<String>,
    /// The environment of all other services.
    others: ApplyCaller,
}

#[derive(Debug, thiserror::Error)]
pub enum RollbackEnvironmentError {
    #[error(
        "the env_file of service {service} is neither saved nor readable; restore the file, and \
         run `synod rollback` again"
    )]
    EnvFile { service: String },
    #[error("cannot use the app's saved environment ({0}); `synod up` saves it again")]
    Io(#[from] io::Error),
    #[error("the app runs on node {node}; run the command on that node")]
    OtherNode { node: String },
    #[error(
        "service {service} refers to ${{env.{name}}}, which the running app does not have, and a \
         rollback ignores your shell; write {name}=... into .env beside the manifest"
    )]
    Unset { service: String, name: String },
}

impl RollbackCaller {
    /// Chooses the environments for replacing `jobs` with the services of `target`. Environments of
    /// earlier entries in `jobs` are preferred. Of `files`, only `.env` and env files are used.
    ///
    /// # Errors
    /// Fails if a variable or an env file is unavailable on `node`.
    pub fn new(
        environments: &EnvironmentStore,
        node: &str,
        target: &App,
        jobs: &[Job],
        files: &SuppliedEnvironment,
    ) -> Result<Self, RollbackEnvironmentError> {
        let (mut kept, mut candidates) = (BTreeSet::new(), Vec::new());
        for job in jobs {
            if let Some(home) = job.environment.as_ref().filter(|home| home.node != node) {
                return Err(RollbackEnvironmentError::OtherNode { node: home.node.clone() });
            }
            let saved = environments.load(job.environment.as_ref())?;
            match target.services.get(&job.spec.name) {
                Some(service) if is_sufficient(&saved, &job.spec, service, files) => {
                    kept.insert(service.name.clone());
                    candidates.push(saved);
                }
                Some(_) => candidates.insert(0, saved),
                None => candidates.push(saved),
            }
        }
        let others = target.services.values().filter(|service| !kept.contains(&service.name));
        let environment = complete(&candidates, &others.collect::<Vec<_>>(), files)?;
        Ok(Self { kept, others: environments.caller(node, environment)? })
    }
}

/// Returns whether the environment that was saved for `current` has all that `target` needs.
fn is_sufficient(
    saved: &SuppliedEnvironment,
    current: &Service,
    target: &Service,
    files: &SuppliedEnvironment,
) -> bool {
    let mut added = references(target).filter(|new| references(current).all(|old| old != *new));
    current.env_files == target.env_files
        && added.all(|reference| {
            let uses_default =
                reference.default.is_some() && !files.dotenv.contains_key(reference.name);
            uses_default || variable(saved, reference.name).is_some()
        })
}

/// Returns the first candidate, with the env files of `services` and the variables that it lacks.
fn complete(
    candidates: &[Arc<SuppliedEnvironment>],
    services: &[&Service],
    files: &SuppliedEnvironment,
) -> Result<SuppliedEnvironment, RollbackEnvironmentError> {
    let mut environment = candidates.first().map(|first| (**first).clone()).unwrap_or_default();
    environment.env_files.clear();
    for spec in services {
        let service = spec.name.clone();
        for reference in references(spec) {
            let name = reference.name.to_owned();
            let saved = candidates.iter().find_map(|saved| variable(saved, &name));
            match saved.or_else(|| files.dotenv.get(&name)) {
                Some(value) => drop(environment.dotenv.insert(name, value.clone())),
                None if reference.default.is_some() => {}
                None => return Err(RollbackEnvironmentError::Unset { service, name }),
            }
        }
        if !spec.env_files.is_empty() {
            let Some(variables) = files.env_files.get(&service) else {
                return Err(RollbackEnvironmentError::EnvFile { service });
            };
            environment.env_files.insert(service, variables.clone());
        }
    }
    Ok(environment)
}

fn variable<'a>(saved: &'a SuppliedEnvironment, name: &str) -> Option<&'a String> {
    saved.environment.get(name).or_else(|| saved.dotenv.get(name))
}

impl CallerEnvironment for RollbackCaller {
    fn changed_references(&self, service: &Service, old: Option<&CallerEnvRef>) -> Vec<String> {
        self.others.changed_references(service, old)
    }

    fn changed_variables(&self, _: &CallerEnvRef) -> Vec<String> {
        Vec::new()
    }

    fn is_saved(&self, old: &CallerEnvRef) -> bool {
        self.others.is_saved(old)
    }

    fn keeps_environment(&self, service: &str) -> bool {
        self.kept.contains(service)
    }

    fn missing_mesh_support(&self) -> BoxFuture<'_, Option<String>> {
        self.others.missing_mesh_support()
    }

    fn save(&self) -> BoxFuture<'_, io::Result<()>> {
        self.others.save()
    }

    fn reference(&self) -> &CallerEnvRef {
        self.others.reference()
    }

    fn with_daemon_environment(&self) -> &dyn CallerEnvironment {
        self.others.with_daemon_environment()
    }
}
