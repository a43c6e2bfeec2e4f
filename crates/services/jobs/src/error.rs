//! The errors of operations on apps.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use synod_store::Error as StoreError;
use thiserror::Error as ThisError;

use crate::keys::CorruptValueError;

/// No app or service has the requested name.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
pub struct NotFoundError {
    /// `app` or `service`.
    pub kind: &'static str,
    pub name: String,
    /// The most similar name that exists, if any is similar.
    pub nearest: Option<String>,
}

impl NotFoundError {
    pub(crate) fn new<'a>(
        kind: &'static str,
        name: &str,
        known: impl Iterator<Item = &'a String>,
    ) -> Self {
        let distance = |known: &String| strsim::damerau_levenshtein(name, known);
        let candidates = known.map(|known| (distance(known), known));
        // Allow one typo per three characters.
        let candidates = candidates.filter(|(distance, _)| *distance <= name.len().div_ceil(3));
        let nearest = candidates.min().map(|(_, known)| known.clone());
        Self { kind, name: name.to_owned(), nearest }
    }
}

impl fmt::Display for NotFoundError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "there is no {} `{}`", self.kind, self.name)?;
        match &self.nearest {
            Some(nearest) => write!(f, "; did you mean `{nearest}`?"),
            None => Ok(()),
        }
    }
}

/// An error from reading an app.
#[derive(Clone, Debug, ThisError)]
pub enum AppReadError {
    /// A value in the store cannot be read.
    #[error(transparent)]
    Corrupt(#[from] CorruptValueError),
    /// There is no such app.
    #[error(transparent)]
    NotFound(#[from] NotFoundError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// An error from applying a manifest. Nothing was changed, unless the store reports an unknown
/// outcome.
#[derive(Clone, Debug, ThisError)]
pub enum ApplyError {
    /// Every attempt conflicted with a concurrent write.
    #[error("app `{app}` was modified concurrently; try again")]
    Conflict { app: String },
    /// A value in the store cannot be read.
    #[error(transparent)]
    Corrupt(#[from] CorruptValueError),
    /// The app would move away from the node that has its data.
    #[error(
        "cannot move app `{app}` to this node: service `{service}` has its `data` on node {node}, where it may \
         still be running, and would start here with an empty or outdated directory; nothing was changed. Run \
         `synod up` on that node, or stop the service there, copy its data and run `synod up --force`"
    )]
    DataOnOtherNode { app: String, service: String, node: String },
    /// Nodes that could get instances of a meshed app cannot run them.
    #[error(
        "app `{app}` has `mesh`, which {}. Nothing was changed; `synod doctor --containers` checks a \
         machine{}",
        Vec::from_iter(reasons.iter().map(|(node, why)| format!("node {node} cannot enforce: {why}")))
            .join("; and "),
        if *is_cluster { ", and `synod node cordon` or `place.require` keeps instances off it" } else { "" }
    )]
    MeshUnsupported {
        app: String,
        /// The reason and the remedy, by node.
        reasons: BTreeMap<String, String>,
        is_cluster: bool,
    },
    /// A running daemon would stop on every node.
    #[error(
        "no node matches `{}`, so daemon `{service}` would stop everywhere; nothing was changed. Correct \
         service.{service}.place.require, or run `synod node label` first",
        require.join("` and `")
    )]
    NoMatchingNode { service: String, require: Vec<String> },
    /// The release of these nodes cannot read the app.
    #[error(
        "app `{app}` needs a newer release on these nodes: {}; nothing was changed. Install it there and run \
         `synod daemon restart`",
        nodes.join(", ")
    )]
    OutdatedNodes { app: String, nodes: Vec<String> },
    /// Another manifest has the app's name.
    #[error(
        "app `{app}` was already applied from {}, so it cannot be applied from {}; take it down \
         first with `synod down {app}`, rename one of them, or run this one beside it with \
         another `--data-dir`",
        existing.display(), requested.display()
    )]
    PathConflict {
        app: String,
        /// The manifest that the app was applied from.
        existing: PathBuf,
        requested: PathBuf,
    },
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A file save triggered the apply, but the app has been taken down.
    #[error("app `{app}` was taken down, and a saved file does not start it again")]
    TakenDown { app: String },
    /// The transaction exceeds the store's limit on operations, as can happen with etcd.
    #[error(
        "app `{app}` is too large for this store, which allows {max} changes per transaction \
         (one per service and instance); split the app, or use Synod's own store; nothing was \
         changed"
    )]
    TooLarge { app: String, max: usize },
    /// The node could not save the caller's environment.
    #[error(
        "failed to save the caller's environment in the data directory: {reason}; nothing was \
         changed"
    )]
    SaveEnvironment { reason: String },
}

/// An error from taking an app down, or from another command for one service. Nothing
/// was changed, unless the store reports an unknown outcome.
#[derive(Clone, Debug, ThisError)]
pub enum AppChangeError {
    /// Every attempt conflicted with a concurrent write.
    #[error("app `{app}` was modified concurrently; try again")]
    Conflict { app: String },
    /// A value in the store cannot be read.
    #[error(transparent)]
    Corrupt(#[from] CorruptValueError),
    /// There is no such app or service.
    #[error(transparent)]
    NotFound(#[from] NotFoundError),
    #[error("{service} cannot be rebuilt: {reason}")]
    CannotRebuild { service: String, reason: String },
    /// The service's settings or state do not allow the change.
    #[error("cannot {action} {service}: {reason}")]
    Refused { action: &'static str, service: String, reason: String },
    /// The app is being taken down.
    #[error("app `{app}` is being taken down; apply it again to keep it")]
    Removing { app: String },
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl From<AppReadError> for AppChangeError {
    fn from(error: AppReadError) -> Self {
        match error {
            AppReadError::Corrupt(error) => Self::Corrupt(error),
            AppReadError::NotFound(error) => Self::NotFound(error),
            AppReadError::Store(error) => Self::Store(error),
        }
    }
}
