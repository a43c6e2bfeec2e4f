//! The crate's error type.

use std::io;
use std::path::PathBuf;

/// A key or certificate could not be created, loaded or used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A file could not be read or written.
    #[error("{}", path.display())]
    File {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// A key, certificate or other input is invalid.
    #[error("{what} is not usable: {reason}")]
    Invalid {
        /// The invalid object, such as "the certificate".
        what: &'static str,
        reason: String,
    },
    #[error("the system's random number generator failed")]
    RngFailed,
}

impl Error {
    /// Returns a closure for `map_err` that reports `what` as invalid.
    pub(crate) fn invalid<E: ToString>(what: &'static str) -> impl Fn(E) -> Self {
        move |reason| Self::Invalid { what, reason: reason.to_string() }
    }
}
