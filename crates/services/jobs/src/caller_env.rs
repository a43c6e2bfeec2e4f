//! Who applies a manifest, as far as it matters to what runs.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use synod_placement::{Job, JobState, Surroundings};
use synod_spec::Service;
use synod_store::BoxFuture;

use crate::mirror::Versioned;

/// The surroundings of who applies a manifest. The node that is asked keeps them, and compares them with
/// those that it has kept before: no value of them gets any further.
pub trait CallerEnvironment: Send + Sync {
    /// The variables that the manifest names and that are not what they are in `old`, or in the
    /// daemon's own environment.
    fn changed_references(&self, service: &Service, old: Option<&Surroundings>) -> Vec<String>;

    /// The variables that a person may expect to have changed, whether or not a manifest names them.
    fn changed_variables(&self, old: &Surroundings) -> Vec<String>;

    /// Whether the node still has these, which it once kept.
    fn is_saved(&self, old: &Surroundings) -> bool;

    /// Sees to it that they are there when a job refers to them, also after a power cut. May be called
    /// again.
    ///
    /// # Errors
    /// When the disk refuses.
    fn save(&self) -> BoxFuture<'_, io::Result<()>>;

    /// What a job refers to them by.
    fn reference(&self) -> &Surroundings;

    /// The same caller, with the daemon's variables added where the caller has none of that name.
    fn with_daemon_environment(&self) -> &dyn CallerEnvironment;
}

/// Gives a job that takes the place of `old` its surroundings, and says what about them replaces its
/// instances, if anything does.
///
/// Only what replaces instances anyway, or what the manifest names, changes the surroundings: a new
/// terminal is no reason for a restart. `job` arrives with the surroundings of this apply, and `moves` says whether
/// they are on another node than `old`.
pub(crate) fn choose_environment(
    job: &mut Job,
    old: &Job,
    caller: Option<&dyn CallerEnvironment>,
    moves: bool,
) -> Vec<String> {
    let identity = |job: &Job| (job.version.clone(), job.restart_nonce);
    let is_new = identity(old) != identity(job);
    let is_replaced = old.state != JobState::Run || is_new;
    let previous = old.environment.as_ref();
    let previous =
        previous.filter(|previous| !moves && caller.is_none_or(|caller| caller.is_saved(previous)));
    let reasons = if moves {
        vec!["the node".to_owned()]
    } else {
        let variables =
            caller.into_iter().flat_map(|caller| caller.changed_references(&job.spec, previous));
        variables.map(|name| format!("variable {name}")).collect()
    };
    // Also where it was to end: what others need runs until they are gone, and would stay.
    if !reasons.is_empty() && !is_new {
        job.restart_nonce += 1;
    }
    // Instances that run with the daemon's environment, as those of 0.1.0 do, get the caller's variables at their
    // next start. They must not lose the daemon's, since the plan reports no change.
    let uses_daemon_env = old.environment.as_ref().is_none_or(Surroundings::is_daemon);
    let merged = caller
        .filter(|_| uses_daemon_env)
        .map(|caller| caller.with_daemon_environment().reference());
    let retained = merged.or(previous).filter(|_| !is_replaced && reasons.is_empty());
    job.environment = retained.cloned().or(job.environment.take());
    reasons
}

/// Gives a job whose failed instances are tried anew the surroundings of who asked for that: what they lack
/// may have been there.
pub(crate) fn refresh_environment(
    job: Option<Job>,
    old: &Job,
    caller: Option<&dyn CallerEnvironment>,
) -> Option<Job> {
    let Some(caller) = caller else { return job };
    let job = job.unwrap_or_else(|| old.clone());
    Some(Job { environment: Some(caller.reference().clone()), ..job })
}

/// What has changed around the caller and does not reach the services that stay as they are.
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
    // Most were made by the same `up`.
    let environments: BTreeMap<&str, &Surroundings> = unchanged
        .filter_map(|job| job.environment.as_ref())
        .map(|environment| (environment.id.as_str(), environment))
        .collect();
    let names: BTreeSet<String> =
        environments.into_values().flat_map(|old| caller.changed_variables(old)).collect();
    names.into_iter().collect()
}
