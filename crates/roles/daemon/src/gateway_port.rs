//! Which port the gateway takes: the one asked for, the one it had, the usual one, or a free one.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;

use anyhow::Result;
use synod_agent::offline;
use synod_datadir::DataDir;
use synod_operation::{Failure, FailureKind};

const USUAL: u16 = 8080;
/// Stands behind a port that was only taken because the usual one was not free.
const STAND_IN: &str = "stand-in";

/// The port to take, and whether only because the usual one was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Choice {
    port: u16,
    is_stand_in: bool,
}

impl Choice {
    /// A port that was asked for is taken or refused; otherwise links should stay what they were while
    /// an app runs, and `up` needs no port to be free.
    /// What is `ours` counts as free.
    pub(crate) fn new(data_dir: &DataDir, asked: Option<u16>, ours: Option<u16>) -> Result<Self> {
        let is_free = |choice: &Self| {
            ours == Some(choice.port) || TcpListener::bind(choice.address()).is_ok()
        };
        let before = Self::before(data_dir);
        let any = Self::asked_for(0);
        match asked {
            // Any port will do, so the one before does best.
            Some(0) => {
                Ok(before.filter(is_free).map_or(any, |before| Self::asked_for(before.port)))
            }
            Some(port) if is_free(&Self::asked_for(port)) => Ok(Self::asked_for(port)),
            Some(port) => {
                let message = format!(
                    "port {port} for the gateway is taken, and nothing was started; free it, or choose \
                     another in SYNOD_GATEWAY_PORT, where 0 takes a free one [SYN-0007]"
                );
                Err(Failure::new(FailureKind::Conflict, message).into())
            }
            None => {
                let apps_run = offline::is_any_running(data_dir.path())?;
                Ok(Self::usual(before, apps_run, is_free))
            }
        }
    }

    /// The choice where nobody asks for a port.
    fn usual(before: Option<Self>, apps_run: bool, is_free: impl Fn(&Self) -> bool) -> Self {
        let usual = Self::asked_for(USUAL);
        let is_over = before.is_some_and(|before| before.is_stand_in && !apps_run);
        let mut choices = is_over.then_some(usual).into_iter().chain(before).chain([usual]);
        choices.find(is_free).unwrap_or(Self { port: 0, is_stand_in: true })
    }

    fn asked_for(port: u16) -> Self {
        Self { port, is_stand_in: false }
    }

    /// The port to take; 0 for any that is free.
    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    pub(crate) fn address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.port))
    }

    /// What the last daemon remembered.
    fn before(data_dir: &DataDir) -> Option<Self> {
        let text = fs::read_to_string(path(data_dir)).ok()?;
        let mut words = text.split_whitespace();
        let port = words.next()?.parse().ok()?;
        Some(Self { port, is_stand_in: words.next() == Some(STAND_IN) })
    }

    /// Remembers for the next daemon that this became `port`.
    pub(crate) fn remember(self, data_dir: &DataDir, port: u16) {
        let text = if self.is_stand_in { format!("{port} {STAND_IN}") } else { port.to_string() };
        // Only a wish: without it the next daemon's links differ.
        if let Err(error) = fs::write(path(data_dir), text) {
            tracing::warn!(%error, "the gateway's port could not be remembered");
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
    fn a_port_asked_for_is_taken_or_refused() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let data_dir = DataDir::resolve(Some(dir.path().to_owned())).expect("it resolves");
        let choose = |asked| Choice::new(&data_dir, asked, None);
        let taken = TcpListener::bind(synod_testkit::reserved_address()).expect("a free port");
        let port = taken.local_addr().expect("an address").port();
        let error = choose(Some(port)).expect_err("it is taken");
        assert!(error.to_string().contains(&port.to_string()), "{error}");
        Choice::asked_for(port).remember(&data_dir, port);
        assert_eq!(choose(Some(0)).expect("any").port, 0, "the one before is taken");
        assert_eq!(Choice::new(&data_dir, Some(port), Some(port)).expect("it is ours").port, port);
        drop(taken);
        assert_eq!(choose(Some(0)).expect("any").port, port);
        assert_eq!(choose(None).expect("any").port, port);
    }

    #[test]
    fn a_stand_in_goes_with_the_last_app() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let data_dir = DataDir::resolve(Some(dir.path().to_owned())).expect("it resolves");
        let choose = |apps_run, taken: &[u16]| {
            let is_free = |choice: &Choice| !taken.contains(&choice.port);
            Choice::usual(Choice::before(&data_dir), apps_run, is_free)
        };
        let usual = Choice::asked_for(USUAL);
        assert_eq!(choose(false, &[]), usual);
        let stand_in = choose(false, &[USUAL]);
        assert_eq!(stand_in, Choice { port: 0, is_stand_in: true });
        // The system gave it this one.
        stand_in.remember(&data_dir, 4321);
        let again = Choice { port: 4321, is_stand_in: true };
        assert_eq!(choose(false, &[USUAL]), again);
        assert_eq!(choose(true, &[]), again, "links stay while an app runs");
        assert_eq!(choose(false, &[]), usual);
        // One that was asked for stays.
        Choice::asked_for(4321).remember(&data_dir, 4321);
        assert_eq!(choose(false, &[]), Choice::asked_for(4321));
    }
}
