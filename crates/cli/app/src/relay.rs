//! `synod relay`, the hidden command that a rehearsal adds to the app as a service.

use std::net::SocketAddr;

use anyhow::Result;
use clap::Args;
use synod_cli_session::block_on;
use synod_rehearsal::app::relay;
use synod_term::Exit;

/// Forward an instance's connections during a rehearsal.
#[derive(Debug, Args)]
pub struct RelayArgs {
    /// Forward connections to this port of the instance to this address
    #[arg(value_name = "PORT=ADDRESS", value_parser = parse_forward)]
    forwards: Vec<(String, SocketAddr)>,
}

fn parse_forward(text: &str) -> Result<(String, SocketAddr), String> {
    let (port, address) = text.split_once('=').ok_or("expected PORT=ADDRESS")?;
    Ok((port.to_owned(), address.parse().map_err(|error| format!("{address}: {error}"))?))
}

pub fn run(args: &RelayArgs) -> Result<Exit> {
    block_on(relay::run(&args.forwards))?;
    Ok(Exit::Success)
}
