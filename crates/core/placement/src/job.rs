//! Jobs: what should run.

use synod_spec::Service;

use crate::DataDirectories;

/// One service of an app, as the store keeps it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    pub app: String,
    pub spec: Service,
    /// A digest of `spec` and of what was built. Instances of another version are replaced.
    pub version: String,
    /// Advanced by a restart, also one for edited files. Instances of a smaller one are replaced.
    pub restart_nonce: u64,
    /// The `restart_nonce` of the last restart that somebody asked for, who wants the instances before it to end.
    pub manual_restart_nonce: u64,
    /// What should become of it.
    pub state: JobState,
    /// What its instances find around them; `None` for the environment of the daemon that starts them.
    pub environment: Option<Surroundings>,
    /// Which directories its instances own, if `spec` has data.
    pub directories: DataDirectories,
}

/// The surroundings of whoever applied the manifest: the environment, above all. A node keeps them, and
/// nobody else learns what they say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Surroundings {
    /// By what the node finds them.
    pub id: String,
    /// The node that has them. Instances are placed there only.
    pub node: String,
}

impl Surroundings {
    /// Never the id of a saved environment, which is hexadecimal.
    const DAEMON: &str = "daemon";

    /// The environment of whichever daemon runs on `node`.
    #[must_use]
    pub fn daemon(node: &str) -> Self {
        Self { id: Self::DAEMON.to_owned(), node: node.to_owned() }
    }

    /// Whether this came from [`Surroundings::daemon`], and so refers to no saved environment.
    #[must_use]
    pub fn is_daemon(&self) -> bool {
        self.id == Self::DAEMON
    }
}

/// What should become of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobState {
    /// Its instances should stop, then it should vanish.
    Remove,
    Run,
    /// Its instances should stop; it stays.
    Stop,
}
