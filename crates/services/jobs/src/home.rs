//! Determines an app's home node, on which it runs.
//!
//! A job runs on the node that stores its environment variables (see [`CallerEnvRef`]). Synod 0.2.0
//! and earlier could store a job without that reference. Until such a job is applied again, its
//! instances determine the node.

use synod_placement::{CallerEnvRef, Job, JobState};
use synod_spec::{App, Service};

use crate::ApplyError;
use crate::mirror::MirroredApp;

impl MirroredApp {
    /// Returns the node that is responsible for the app, if a job or an instance names one.
    pub(crate) fn home_node(&self) -> Option<&str> {
        let placed = self.instances.values().filter_map(|instance| instance.value.node.as_deref());
        self.home_environment().map(|home| home.node.as_str()).or_else(|| placed.min())
    }

    fn home_environment(&self) -> Option<&CallerEnvRef> {
        let jobs = self.jobs.values().map(|job| &job.value);
        // Stopped and removed jobs may still name the node that the app has left.
        let pinned = jobs.filter(|job| job.environment.is_some());
        pinned.min_by_key(|job| job.state != JobState::Run)?.environment.as_ref()
    }

    /// Returns the environment for an apply on `node` that supplies none. It keeps the app on one
    /// node.
    pub(crate) fn default_environment(&self, node: &str) -> CallerEnvRef {
        let elsewhere = self.home_environment().filter(|home| home.node != node);
        elsewhere.cloned().unwrap_or_else(|| CallerEnvRef::daemon(node))
    }

    /// Returns a node other than `node` on which the job runs.
    pub(crate) fn other_node<'a>(&'a self, job: &'a Job, node: &str) -> Option<&'a str> {
        if let Some(environment) = &job.environment {
            return Some(environment.node.as_str()).filter(|other| *other != node);
        }
        let instances = self.instances_of(&job.spec.name).into_iter();
        instances
            .filter_map(|observed| observed.instance.node.as_deref())
            .find(|other| *other != node)
    }

    /// Fails if running `app` on `node` would start services without the data that they have on another node.
    pub(crate) fn check_move(&self, app: &App, node: &str) -> Result<(), ApplyError> {
        let has_files = |spec: &Service| spec.has_local_data() || spec.owns_volume();
        if !app.services.values().any(|it| has_files(it) && !it.is_relocated()) {
            return Ok(());
        }
        let is_here = self.home_node() == Some(node);
        for job in self.jobs.values().map(|job| &job.value) {
            let is_leftover = is_here && job.state == JobState::Remove;
            // A relocated service stays with its data, whichever node applies it.
            let spec = app.services.get(&job.spec.name).unwrap_or(&job.spec);
            if has_files(&job.spec)
                && !spec.is_relocated()
                && !is_leftover
                && let Some(other) = self.other_node(job, node)
            {
                return Err(ApplyError::DataOnOtherNode {
                    app: app.name.clone(),
                    service: job.spec.name.clone(),
                    node: other.to_owned(),
                });
            }
        }
        Ok(())
    }
}
