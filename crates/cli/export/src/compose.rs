//! `synod export compose`.

use std::fs;

use anyhow::Result;
use clap::Args;
use synod_cli_app::config_sources;
use synod_cli_session::CliSession;
use synod_cli_session::manifest_file::{self, ManifestArgs};
use synod_compose::{ExportOptions, export};
use synod_term::Exit;

use crate::output;

#[derive(Debug, Args)]
pub(crate) struct ComposeArgs {
    #[command(flatten)]
    manifest: ManifestArgs,

    /// Write the format of `docker stack deploy`
    #[arg(long)]
    swarm: bool,

    /// Name built images PREFIX/APP-SERVICE
    #[arg(long, value_name = "PREFIX")]
    registry: Option<String>,
}

pub(crate) fn run(session: &CliSession, args: &ComposeArgs) -> Result<Exit> {
    let app = manifest_file::read(&args.manifest, session)?;
    output::require_image(&app)?;
    let configs = config_sources::read(&app, &session.terminal)?;
    let mut root = fs::canonicalize(&app.path)?;
    root.pop();
    let options = ExportOptions {
        for_swarm: args.swarm,
        root: &root,
        registry: args.registry.as_deref(),
        config_value: &|name, key| configs.get(name)?.lookup(key).ok(),
    };
    let mut project = export(&app, &options);
    if app.mesh.is_some() {
        project
            .omissions
            .insert("mesh: there is no mesh; every service can call every other".into());
    }
    output::print(&session.terminal, &[project.document], project.omissions)
}
