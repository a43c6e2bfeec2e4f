//! `synod check FILE`.

use std::fs;
use std::path::Path;

use anyhow::Result;
use clap::Args;
use synod_cli_session::CliSession;
use synod_cli_session::manifest_file::{self, ManifestArgs};
use synod_spec::App;
use synod_term::Exit;

/// Check a manifest without running anything.
///
/// Reports every mistake with its line and column, and exits with 2 if there is one.
#[derive(Debug, Args)]
pub struct CheckArgs {
    #[command(flatten)]
    manifest: ManifestArgs,

    /// Print the manifest with every default filled in
    #[arg(long)]
    expanded: bool,
}

pub fn run(session: &CliSession, args: &CheckArgs) -> Result<Exit> {
    let file = args.manifest.file()?;
    let mut app = manifest_file::read(&args.manifest, session)?;
    if args.expanded {
        // Match the service directories, which are canonical too.
        app.path = fs::canonicalize(&app.path)?;
        session.terminal.print(&synod_manifest::expand(&app))?;
        return Ok(Exit::Success);
    }
    let count = |count: usize, noun| match count {
        1 => format!(", 1 {noun}"),
        count => format!(", {count} {noun}s"),
    };
    let mut parts = count(app.services.len(), "service") + &count(app.routes.len(), "route");
    for (number, noun) in [
        (app.subscriptions.len(), "subscription"),
        (app.schedules.len(), "schedule"),
        (app.sagas.len(), "saga"),
    ] {
        if number > 0 {
            parts += &count(number, noun);
        }
    }
    session.terminal.info(&format!("{} is valid: app {}{parts}", file.display(), app.name));
    print_hints(session, &app);
    Ok(Exit::Success)
}

/// Prints suggestions for a valid manifest.
pub(crate) fn print_hints(session: &CliSession, app: &App) {
    let is_root = synod_sys::user::id() == 0;
    for hint in synod_hints::hints(app, is_root, &read_config_file) {
        session.terminal.info(&format!("hint: {hint}"));
    }
}

/// Reads a program's configuration file, unless it exceeds 1 MiB.
fn read_config_file(path: &Path) -> Option<String> {
    let is_file = fs::metadata(path).is_ok_and(|file| file.is_file() && file.len() <= 1 << 20);
    is_file.then(|| fs::read_to_string(path).ok())?
}
