//! The `--sandbox` flag, and the hidden command that checks for namespaces.

use std::env;

use anyhow::Result;
use clap::{Args, ValueEnum};
use synod_isolation::sandbox::unavailable_reason;
use synod_sys::namespace::{Namespaces, NetworkMode};
use synod_term::{Exit, Terminal};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum RehearsalSandboxMode {
    /// Hide the real data, and use a private network unless --allow names an external address
    #[default]
    Auto,
    /// Hide the real data, and use the machine's network
    Files,
    /// Use no namespaces
    Off,
}

impl RehearsalSandboxMode {
    /// Returns the network of the sandbox, or `None` if there will be no sandbox.
    pub(crate) fn choose(
        self,
        needs_network: bool,
        terminal: &Terminal,
    ) -> Result<Option<NetworkMode>> {
        let network = match self {
            Self::Off => return Ok(None),
            Self::Auto if !needs_network => NetworkMode::Private,
            Self::Auto | Self::Files => NetworkMode::Shared,
        };
        let Some(reason) = unavailable_reason(network)? else { return Ok(Some(network)) };
        terminal.info(&format!(
            "warning: cannot create namespaces ({reason}); paths and addresses that are not in the \
             manifest can reach the real app"
        ));
        Ok(None)
    }
}

/// Check that this user can create the namespaces of a rehearsal.
#[derive(Debug, Args)]
pub struct ProbeArgs {
    /// Also create a network namespace
    #[arg(long)]
    network: bool,
}

/// Tries to create the namespaces. This is a separate command because a process cannot undo a
/// failed attempt.
pub fn probe(args: &ProbeArgs) -> Result<Exit> {
    let network = if args.network { NetworkMode::Private } else { NetworkMode::Shared };
    Namespaces::enter(network)?.hide(&env::temp_dir())?;
    Ok(Exit::Success)
}
