//! Reads the credentials that `docker login` or `podman login` has saved.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::{fs, io};

use anyhow::{Context, Result, anyhow, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Deserialize;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use crate::settings::{docker_directory, variable};

/// The name under which Docker saves the credentials of Docker Hub.
const DOCKER_HUB_KEY: &str = "https://index.docker.io/v1/";

#[derive(Clone)]
pub(crate) enum Credentials {
    /// `user:password` in Base64.
    Basic(String),
    /// An OAuth 2 refresh token.
    IdentityToken(String),
}

impl Credentials {
    pub(crate) async fn find(server: &str) -> Result<Option<Self>> {
        let key = server_key(server);
        for path in config_paths() {
            let config =
                read_config(&path).with_context(|| format!("cannot read {}", path.display()))?;
            let helper = lookup(&config.cred_helpers, key).unwrap_or(&config.creds_store);
            if !helper.is_empty() {
                let program = format!("docker-credential-{helper}");
                let context = || format!("{program}, which {} names, failed", path.display());
                if let Some(found) = run_helper(&program, key).await.with_context(context)? {
                    return Ok(Some(found));
                }
            }
            if let Some(found) = lookup(&config.auths, key).and_then(SavedLogin::credentials) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct DockerConfig {
    auths: BTreeMap<String, SavedLogin>,
    cred_helpers: BTreeMap<String, String>,
    creds_store: String,
}

/// An entry of `auths`, or a helper's output.
#[derive(Default, Deserialize)]
#[serde(default)]
struct SavedLogin {
    auth: String,
    identitytoken: String,
    #[serde(alias = "Username")]
    username: String,
    #[serde(alias = "Secret")]
    password: String,
}

impl SavedLogin {
    fn credentials(&self) -> Option<Credentials> {
        let Self { auth, identitytoken, username, password } = self;
        match username.as_str() {
            _ if !identitytoken.is_empty() => {
                Some(Credentials::IdentityToken(identitytoken.clone()))
            }
            _ if !auth.is_empty() => Some(Credentials::Basic(auth.trim().to_owned())),
            "" => None,
            "<token>" => Some(Credentials::IdentityToken(password.clone())),
            _ => Some(Credentials::Basic(BASE64_STANDARD.encode(format!("{username}:{password}")))),
        }
    }
}

fn config_paths() -> impl Iterator<Item = PathBuf> {
    let docker = docker_directory().map(|directory| directory.join("config.json"));
    let podman = variable(&["REGISTRY_AUTH_FILE"])
        .or_else(|| Some(variable(&["XDG_RUNTIME_DIR"])? + "/containers/auth.json"));
    docker.into_iter().chain(podman.map(PathBuf::from))
}

fn read_config(path: &Path) -> Result<DockerConfig> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(DockerConfig::default()),
        // The parser's message could quote a password.
        bytes => serde_json::from_slice(&bytes?)
            .map_err(|error| anyhow!("line {} is invalid", error.line())),
    }
}

/// Reduces a host or URL to the name that credential helpers know.
fn server_key(text: &str) -> &str {
    let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
    match rest.split('/').next().unwrap_or_default() {
        "docker.io" | "index.docker.io" | "registry-1.docker.io" => DOCKER_HUB_KEY,
        host => host,
    }
}

fn lookup<'a, T>(entries: &'a BTreeMap<String, T>, key: &str) -> Option<&'a T> {
    entries.get(key).or_else(|| Some(entries.iter().find(|(name, _)| server_key(name) == key)?.1))
}

/// Has no timeout, because a helper may ask for a passphrase.
async fn run_helper(program: &str, key: &str) -> Result<Option<Credentials>> {
    let mut command = Command::new(program);
    command.arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // A helper may exit without reading.
        let _ = stdin.write_all(key.as_bytes()).await;
    }
    let output = child.wait_with_output().await?;
    if output.stdout.starts_with(b"credentials not found") {
        return Ok(None);
    }
    ensure!(output.status.success(), "{}", output.status);
    let login = serde_json::from_slice::<SavedLogin>(&output.stdout).ok();
    Ok(login.context("its output is invalid")?.credentials())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_applies_only_to_its_host_and_port() {
        let entries =
            [(DOCKER_HUB_KEY.to_owned(), 1), ("https://a.example/v2/".to_owned(), 2)].into();
        let servers = ["registry-1.docker.io", "a.example", "a.example:5000", "b.a.example"];
        let found = servers.map(|server| lookup(&entries, server_key(server)).copied());
        assert_eq!(found, [Some(1), Some(2), None, None]);
    }
}
