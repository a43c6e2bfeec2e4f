//! The clusters that the user has logged in to. Each context is a private file with one token.

use std::env;
use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use anyhow::{Context, Result};
use synod_crypto::AccessToken;
use synod_operation::{Failure, FailureKind};
use synod_sys::file::{Durability, replace};

/// Selects a cluster without a login, as CI jobs need.
pub const TOKEN_VARIABLE: &str = "SYNOD_ACCESS_TOKEN";
/// The context of this machine's daemon. It overrides the environment's choice.
pub const LOCAL: &str = "local";

/// Returns the token of `context`, or else of [`TOKEN_VARIABLE`]. `None` selects the local daemon.
pub fn selected_token(context: Option<&str>) -> Result<Option<AccessToken>> {
    match context {
        Some(LOCAL) => Ok(None),
        Some(name) => load(name).map(Some),
        // An empty value is an error: a CI job that lacks its secret must not deploy to its runner.
        None => env::var_os(TOKEN_VARIABLE)
            .map(|text| parse(&text.to_string_lossy()).context(TOKEN_VARIABLE))
            .transpose(),
    }
}

pub fn parse(text: &str) -> Result<AccessToken> {
    let token = text.parse::<AccessToken>();
    token.map_err(|error| Failure::new(FailureKind::Usage, error.to_string()).into())
}

pub fn load(name: &str) -> Result<AccessToken> {
    let path = path(name)?;
    let token = match fs::read_to_string(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Err(not_found(name)?.into()),
        text => text.map_err(Into::into).and_then(|text| parse(&text)),
    };
    token.with_context(|| format!("cannot read {}", path.display()))
}

pub fn save(name: &str, token: &AccessToken) -> Result<()> {
    let path = path(name)?;
    let created = DirBuilder::new().recursive(true).mode(0o700).create(directory()?);
    created
        .and_then(|()| replace(&path, format!("{token}\n").as_bytes(), Durability::Durable))
        .with_context(|| format!("cannot write {}", path.display()))
}

pub fn remove(name: &str) -> Result<()> {
    let path = path(name)?;
    match fs::remove_file(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Err(not_found(name)?.into()),
        removed => removed.with_context(|| format!("cannot remove {}", path.display())),
    }
}

fn not_found(name: &str) -> Result<Failure> {
    let entries = fs::read_dir(directory()?).into_iter().flatten().flatten();
    let mut names: Vec<_> = entries.flat_map(|entry| entry.file_name().into_string()).collect();
    names.push(LOCAL.to_owned());
    names.sort();
    let message = format!(
        "there is no context {name} (known: {}); `synod login --name {name}` adds it",
        names.join(", ")
    );
    Ok(Failure::new(FailureKind::NotFound, message))
}

fn path(name: &str) -> Result<PathBuf> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if name == LOCAL || !(1..=64).contains(&name.len()) || !name.bytes().all(is_allowed) {
        // The name is not repeated, because it may be a misplaced token.
        let message =
            "a context's name has 1 to 64 letters, digits, `-` and `_`, and is not `local`";
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    Ok(directory()?.join(name))
}

fn directory() -> Result<PathBuf> {
    let absolute = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let config = absolute("XDG_CONFIG_HOME").or_else(|| Some(absolute("HOME")?.join(".config")));
    Ok(config.context("contexts need XDG_CONFIG_HOME or HOME")?.join("synod/contexts"))
}
