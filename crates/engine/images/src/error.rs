//! The errors of the image store.

use std::io;
use std::path::Path;

use synod_oci::{Digest, FormatError, PlatformError};

#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    #[error("the content is damaged: its digest is {actual}, not {expected}")]
    DigestMismatch { expected: Digest, actual: Digest },
    #[error(transparent)]
    Format(#[from] FormatError),
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{0} is not in the image store; run `synod up` to add it again")]
    Missing(Digest),
    #[error(transparent)]
    Platform(#[from] PlatformError),
}

impl From<ImageError> for io::Error {
    fn from(error: ImageError) -> Self {
        Self::other(error)
    }
}

pub(crate) type Result<T> = std::result::Result<T, ImageError>;

/// Returns a function that adds `path` to an error.
pub(crate) fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| {
        io::Error::new(error.kind(), format!("{}: {error}", path.to_string_lossy().escape_debug()))
    }
}

/// Maps a missing file to `None`.
pub(crate) fn optional<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

pub(crate) fn verify(expected: &Digest, actual: Digest) -> Result<()> {
    if *expected == actual {
        return Ok(());
    }
    Err(ImageError::DigestMismatch { expected: expected.clone(), actual })
}
