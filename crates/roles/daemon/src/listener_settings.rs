//! Stores and parses the settings of the optional listeners, which each daemon passes on to the next.

use std::net::SocketAddr;
use std::path::Path;
use std::{fmt, fs, io};

use anyhow::{Context, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_datadir::DataDir;
use synod_operation::{Failure, FailureKind};
use synod_sys::file::{self, Durability};

/// Reads the previous daemon's settings from the file `name`.
pub(crate) fn load<T: Default + DeserializeOwned>(data_dir: &DataDir, name: &str) -> Result<T> {
    let path = data_dir.path().join(name);
    match fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        saved => {
            saved.with_context(|| format!("cannot read {}; repair or delete it", path.display()))
        }
    }
}

/// Writes `settings` to the file `name`, unless they equal `saved`. Only the owner can read the file.
pub(crate) fn save<T: PartialEq + Serialize>(
    data_dir: &DataDir,
    name: &str,
    settings: &T,
    saved: &T,
) -> Result<()> {
    if settings == saved {
        return Ok(());
    }
    let path = data_dir.path().join(name);
    file::replace(&path, &serde_json::to_vec(settings)?, Durability::Durable)
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Returns the saved value if none is given, and `None` if the given value is empty.
pub(crate) fn choose(given: Option<&str>, saved: Option<&str>) -> Option<String> {
    given.or(saved).filter(|value| !value.is_empty()).map(str::to_owned)
}

pub(crate) fn bind_failure(variable: &str, address: SocketAddr, error: &io::Error) -> Failure {
    let message =
        format!("cannot listen on {address}: {error}; change {variable} (empty for none)");
    Failure::new(FailureKind::Conflict, message)
}

pub(crate) fn items(list: Option<&str>) -> impl Iterator<Item = &str> {
    list.into_iter().flat_map(|list| list.split(',')).map(str::trim)
}

/// Refuses port 0, because clients must find the same port after a restart.
pub(crate) fn parse_address(variable: &str, text: &str) -> Result<SocketAddr, Failure> {
    let address = text.parse().ok().filter(|address: &SocketAddr| address.port() != 0);
    address.ok_or_else(|| {
        usage(
            variable,
            format!("{text:?} must be an IP address and a fixed port, as in 127.0.0.1:PORT"),
        )
    })
}

/// The next daemon may start in another directory.
pub(crate) fn absolute<'a>(
    variable: &str,
    path: Option<&'a str>,
) -> Result<Option<&'a Path>, Failure> {
    match path.map(Path::new) {
        Some(path) if path.is_relative() => {
            Err(usage(variable, format!("{path:?} must be an absolute path")))
        }
        path => Ok(path),
    }
}

pub(crate) fn usage(variable: &str, problem: impl fmt::Display) -> Failure {
    Failure::new(FailureKind::Usage, format!("{variable}: {problem:#}"))
}
