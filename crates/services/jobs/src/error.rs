//! Why an operation on apps failed.

use std::fmt;
use std::path::PathBuf;

use synod_store::Error as StoreError;
use thiserror::Error as ThisError;

use crate::keys::CorruptValueError;

/// Something was asked for by a name that nothing has.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
pub struct NotFoundError {
    /// What was looked for: `app` or `service`.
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
        // As many slips as a third of the word.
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

/// Why an app could not be read.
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

/// Why an app could not be applied. Nothing was changed, unless the store says that it does not
/// know.
#[derive(Clone, Debug, ThisError)]
pub enum ApplyError {
    /// Others kept changing the app at the same time.
    #[error("app `{app}` was changed by others at the same time; try again")]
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
    /// Another manifest has the app's name.
    #[error(
        "app `{app}` is already there from {}, so it cannot be applied from {}; \
         take it down first with `synod down {app}`, rename one of them, or run this one beside it with another \
         `--data-dir`",
        existing.display(), requested.display()
    )]
    PathConflict {
        app: String,
        /// The manifest that it was applied from.
        existing: PathBuf,
        /// The manifest that should be applied now.
        requested: PathBuf,
    },
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The app was taken down, and nobody wants it back.
    #[error("app `{app}` was taken down, and a saved file does not start it again")]
    TakenDown { app: String },
    /// The store takes fewer changes at once than this one needs, as etcd does.
    #[error(
        "app `{app}` is too large for this store, which takes {max} changes at once, one for each service and \
         each of their instances: make several apps of it, or keep it in a store of Synod's own; nothing was \
         changed"
    )]
    TooLarge {
        app: String,
        /// What the store takes.
        max: usize,
    },
    /// The caller's surroundings have no room on their node.
    #[error(
        "the data directory cannot keep the environment of this call: {reason}; nothing was changed"
    )]
    SaveEnvironment { reason: String },
}

/// Why an app could not be taken down, or a service not be restarted or stopped. Nothing was
/// changed, unless the store says that it does not know.
#[derive(Clone, Debug, ThisError)]
pub enum AppChangeError {
    /// Others kept changing the app at the same time.
    #[error("app `{app}` was changed by others at the same time; try again")]
    Conflict { app: String },
    /// A value in the store cannot be read.
    #[error(transparent)]
    Corrupt(#[from] CorruptValueError),
    /// There is no such app or service.
    #[error(transparent)]
    NotFound(#[from] NotFoundError),
    /// The service's directory can't be filled anew, or not now.
    #[error("{service} cannot be rebuilt: {reason}")]
    CannotRebuild { service: String, reason: String },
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
