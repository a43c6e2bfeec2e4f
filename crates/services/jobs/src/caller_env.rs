//! Decides when a job takes the environment of the client that applies its manifest.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use synod_placement::{CallerEnvRef, Job, JobState};
use synod_spec::Service;
use synod_store::BoxFuture;

use crate::mirror::Versioned;

/// The environment of the client that applies a manifest. The node that receives the request saves
/// it and compares it with earlier ones. The values never leave that node.
pub trait CallerEnvironment: Send + Sync {
    /// Returns the variables that `service` references and that differ from `old`, or from the
    /// daemon's environment if `old` is `None`.
    fn changed_references(&self, service: &Service, old: Option<&CallerEnvRef>) -> Vec<String>;

    /// Returns the variables that differ from `old` and may matter to the user, whether or not the
    /// manifest references them.
    fn changed_variables(&self, old: &CallerEnvRef) -> Vec<String>;

    /// Whether the node still has the saved environment `old`.
    fn is_saved(&self, old: &CallerEnvRef) -> bool;

    /// Whether the job of a service keeps its environment even if its instances are replaced.
    fn keeps_environment(&self, _service: &str) -> bool {
        false
    }

    /// Returns the reason why the node that receives the request cannot run meshed instances.
    fn missing_mesh_support(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(async { None })
    }

    /// Saves the environment durably, so that jobs can refer to it. Idempotent.
    ///
    /// # Errors
    /// Fails if the write to disk fails.
    fn save(&self) -> BoxFuture<'_, io::Result<()>>;

    /// Returns the reference that jobs store.
    fn reference(&self) -> &CallerEnvRef;

    /// Returns this environment merged with the daemon's. The caller's variables take precedence.
    fn with_daemon_environment(&self) -> &dyn CallerEnvironment;
}

/// Chooses the environment of a job that replaces `old`. Returns the environment changes that
/// require a restart.
///
/// The environment changes only if the instances are replaced anyway, or a referenced variable has
/// changed: a new terminal is no reason for a restart. On entry, `job` has the environment of this
/// apply. `changes_node` is true if that is on another node than `old`.
pub(crate) fn choose_environment(
    job: &mut Job,
    old: &Job,
    caller: Option<&dyn CallerEnvironment>,
    changes_node: bool,
) -> Vec<String> {
    if !changes_node && caller.is_some_and(|caller| caller.keeps_environment(&old.spec.name)) {
        job.environment.clone_from(&old.environment);
        return Vec::new();
    }
    let identity = |job: &Job| (job.version.clone(), job.restart_nonce);
    let is_new = identity(old) != identity(job);
    let is_replaced = old.state != JobState::Run || is_new;
    let previous = old.environment.as_ref();
    let previous = previous
        .filter(|previous| !changes_node && caller.is_none_or(|caller| caller.is_saved(previous)));
    let reasons = if changes_node {
        vec!["the node".to_owned()]
    } else {
        let variables =
            caller.into_iter().flat_map(|caller| caller.changed_references(&job.spec, previous));
        variables.map(|name| format!("variable {name}")).collect()
    };
    // Force a restart, even of a job that was stopping: its instances run until their dependents
    // exit, and would otherwise be reused.
    if !reasons.is_empty() && !is_new {
        job.restart_nonce += 1;
    }
    // Instances that run with the daemon's environment, as those of 0.1.0 do, get the caller's variables at their
    // next start. They must not lose the daemon's, since the plan reports no change.
    let uses_daemon_env = old.environment.as_ref().is_none_or(CallerEnvRef::is_daemon);
    let merged = caller
        .filter(|_| uses_daemon_env)
        .map(|caller| caller.with_daemon_environment().reference());
    let retained = merged.or(previous).filter(|_| !is_replaced && reasons.is_empty());
    job.environment = retained.cloned().or(job.environment.take());
    reasons
}

/// Gives the caller's environment to a job whose instances or last run have failed, because it may
/// have a variable that they lacked.
pub(crate) fn refresh_environment(
    job: Option<Job>,
    old: &Job,
    caller: Option<&dyn CallerEnvironment>,
) -> Option<Job> {
    let caller = caller.filter(|caller| !caller.keeps_environment(&old.spec.name));
    let Some(caller) = caller else { return job };
    let job = job.unwrap_or_else(|| old.clone());
    Some(Job { environment: Some(caller.reference().clone()), ..job })
}

/// Returns the caller's changed variables that do not reach the services that keep running.
pub(crate) fn ignored_variables(
    changed: &[Job],
    stored: &BTreeMap<String, Versioned<Job>>,
    caller: Option<&dyn CallerEnvironment>,
) -> Vec<String> {
    let Some(caller) = caller else { return Vec::new() };
    let is_unchanged = |name: &str| changed.iter().all(|job| job.spec.name != name);
    let unchanged =
        stored.values().map(|job| &job.value).filter(|job| is_unchanged(&job.spec.name));
    let unchanged = unchanged.filter(|job| job.state == JobState::Run);
    // Deduplicate, because most jobs share the environment of one `up`.
    let environments: BTreeMap<&str, &CallerEnvRef> = unchanged
        .filter_map(|job| job.environment.as_ref())
        .map(|environment| (environment.id.as_str(), environment))
        .collect();
    let names: BTreeSet<String> =
        environments.into_values().flat_map(|old| caller.changed_variables(old)).collect();
    names.into_iter().collect()
}
