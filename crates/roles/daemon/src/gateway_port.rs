//! Chooses the gateway's port: the requested one, the previous one, the default, or any free one.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;

use anyhow::Result;
use synod_agent::offline;
use synod_datadir::DataDir;
use synod_operation::{Failure, FailureKind};

const DEFAULT_PORT: u16 = 8080;
/// Follows the number in the port file if the port was chosen because the default was in use.
const FALLBACK_MARKER: &str = "stand-in";

/// The port to bind, and whether it is a fallback for the default port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PortChoice {
    port: u16,
    is_fallback: bool,
}

impl PortChoice {
    /// Chooses a port. A requested port must be free. Otherwise, links stay stable while an app
    /// runs, and a busy port is never an error. The gateway's `current` port counts as free.
    pub(crate) fn new(
        data_dir: &DataDir,
        requested: Option<u16>,
        current: Option<u16>,
    ) -> Result<Self> {
        let is_free = |choice: &Self| {
            current == Some(choice.port) || TcpListener::bind(choice.address()).is_ok()
        };
        let previous = Self::load(data_dir);
        let any = Self::fixed(0);
        match requested {
            // Any port is acceptable, so prefer the previous one.
            Some(0) => {
                Ok(previous.filter(is_free).map_or(any, |previous| Self::fixed(previous.port)))
            }
            Some(port) if is_free(&Self::fixed(port)) => Ok(Self::fixed(port)),
            Some(port) => {
                let message = format!(
                    "port {port} for the gateway is already in use, and nothing was started; \
                     free it, or choose another in SYNOD_GATEWAY_PORT, where 0 takes a free one \
                     [SYN-0007]"
                );
                Err(Failure::new(FailureKind::Conflict, message).into())
            }
            None => {
                let has_running_apps = offline::is_any_running(data_dir.path())?;
                Ok(Self::automatic(previous, has_running_apps, is_free))
            }
        }
    }

    /// Chooses a port when none was requested.
    fn automatic(
        previous: Option<Self>,
        has_running_apps: bool,
        is_free: impl Fn(&Self) -> bool,
    ) -> Self {
        let default = Self::fixed(DEFAULT_PORT);
        let prefer_default =
            previous.is_some_and(|previous| previous.is_fallback && !has_running_apps);
        let mut choices =
            prefer_default.then_some(default).into_iter().chain(previous).chain([default]);
        choices.find(is_free).unwrap_or(Self { port: 0, is_fallback: true })
    }

    /// Returns the port among `published` that the gateway has or would choose by itself. If the
    /// default port is published, a fallback port becomes permanent.
    pub(crate) fn conflict(
        data_dir: &DataDir,
        requested: Option<u16>,
        published: &[u16],
    ) -> Option<u16> {
        let choice = match requested {
            None => Self::load(data_dir).unwrap_or(Self::fixed(DEFAULT_PORT)),
            Some(0) => Self::load(data_dir)?,
            Some(_) => return None,
        };
        if choice.is_fallback && published.contains(&DEFAULT_PORT) {
            Self::fixed(choice.port).save(data_dir, choice.port);
        }
        published.contains(&choice.port).then_some(choice.port)
    }

    /// Makes the next daemon take any free port, and keep it.
    pub(crate) fn choose_free_next(data_dir: &DataDir) {
        Self::fixed(0).save(data_dir, 0);
    }

    fn fixed(port: u16) -> Self {
        Self { port, is_fallback: false }
    }

    /// Returns the port to bind, or 0 for any free port.
    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    pub(crate) fn address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.port))
    }

    /// Reads the previous daemon's choice.
    fn load(data_dir: &DataDir) -> Option<Self> {
        let text = fs::read_to_string(path(data_dir)).ok()?;
        let mut words = text.split_whitespace();
        let port = words.next()?.parse().ok()?;
        Some(Self { port, is_fallback: words.next() == Some(FALLBACK_MARKER) })
    }

    /// Saves the bound `port` for the next daemon.
    pub(crate) fn save(self, data_dir: &DataDir, port: u16) {
        let text =
            if self.is_fallback { format!("{port} {FALLBACK_MARKER}") } else { port.to_string() };
        // Best effort: on failure, the next daemon may use another port.
        if let Err(error) = fs::write(path(data_dir), text) {
            tracing::warn!(%error, "failed to save the gateway's port");
        }
    }
}

fn path(data_dir: &DataDir) -> PathBuf {
    data_dir.path().join("gateway.port")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requested_port_must_be_free() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let data_dir =
            DataDir::resolve(Some(dir.path().to_owned())).expect("resolve data directory");
        let choose = |requested| PortChoice::new(&data_dir, requested, None);
        let taken = TcpListener::bind(synod_testkit::reserved_address()).expect("a free port");
        let port = taken.local_addr().expect("an address").port();
        let error = choose(Some(port)).expect_err("it is taken");
        assert!(error.to_string().contains(&port.to_string()), "{error}");
        PortChoice::fixed(port).save(&data_dir, port);
        assert_eq!(choose(Some(0)).expect("any").port, 0, "the previous port is in use");
        assert_eq!(
            PortChoice::new(&data_dir, Some(port), Some(port)).expect("it is ours").port,
            port
        );
        drop(taken);
        assert_eq!(choose(Some(0)).expect("any").port, port);
        assert_eq!(choose(None).expect("any").port, port);
    }

    #[test]
    fn drops_fallback_port_after_last_app() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let data_dir =
            DataDir::resolve(Some(dir.path().to_owned())).expect("resolve data directory");
        let choose = |has_running_apps, taken: &[u16]| {
            let is_free = |choice: &PortChoice| !taken.contains(&choice.port);
            PortChoice::automatic(PortChoice::load(&data_dir), has_running_apps, is_free)
        };
        let default = PortChoice::fixed(DEFAULT_PORT);
        assert_eq!(choose(false, &[]), default);
        let fallback = choose(false, &[DEFAULT_PORT]);
        assert_eq!(fallback, PortChoice { port: 0, is_fallback: true });
        // Simulate a port that the kernel assigned.
        fallback.save(&data_dir, 4321);
        let again = PortChoice { port: 4321, is_fallback: true };
        assert_eq!(choose(false, &[DEFAULT_PORT]), again);
        assert_eq!(choose(true, &[]), again, "links stay while an app runs");
        assert_eq!(choose(false, &[]), default);
        // A requested port is kept.
        PortChoice::fixed(4321).save(&data_dir, 4321);
        assert_eq!(choose(false, &[]), PortChoice::fixed(4321));
    }
}
