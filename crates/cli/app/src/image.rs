//! `synod image`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::json;
use synod_cli_session::{CliSession, run_app_command};
use synod_images::{ImageStore, PruneReport, TaggedImages};
use synod_oci::{Digest, ImageReference, Platform};
use synod_operation::{Failure, FailureKind};
use synod_pull::{PullRequest, pull_all};
use synod_term::{Exit, OutputFormat, Table};

use crate::images::{roots, used_digests};

/// List, pull, load and prune container images.
#[derive(Debug, Args)]
pub struct ImageArgs {
    #[command(subcommand)]
    command: ImageCommand,

    /// The output format
    #[arg(long, value_enum, default_value_t, global = true)]
    output: OutputFormat,
}

#[derive(Debug, Subcommand)]
enum ImageCommand {
    /// List the stored images
    #[command(alias = "list")]
    Ls,

    /// Download images from their registries
    ///
    /// Running services keep their images until the next `synod up`.
    Pull {
        /// The images, such as postgres:17
        #[arg(value_name = "IMAGE", required = true)]
        images: Vec<ImageReference>,

        /// The platform, such as linux/arm64 [default: this machine's]
        #[arg(long)]
        platform: Option<Platform>,
    },

    /// Add the images of a `docker save` archive, an OCI archive or an OCI layout
    Load {
        /// The archive, or the layout's directory
        path: PathBuf,

        /// Store the image under this name instead of its own
        #[arg(long, value_name = "IMAGE")]
        tag: Option<ImageReference>,
    },

    /// Remove unnamed images, artifacts and layers that no app or release uses
    Prune(PruneArgs),
}

#[derive(Debug, Args)]
struct PruneArgs {
    /// Also remove unused images that have a name
    #[arg(long)]
    all: bool,

    /// Also remove what only past releases use; a rollback to those releases cannot start
    #[arg(long)]
    releases: bool,
}

#[derive(Serialize)]
struct ImageRow {
    digest: Digest,
    names: Vec<String>,
    platform: String,
    size_bytes: u64,
    /// `None` if the users are unknown or were not looked up.
    #[serde(skip_serializing_if = "Option::is_none")]
    used_by: Option<BTreeSet<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    in_releases_of: Option<BTreeSet<String>>,
}

pub fn run(session: &CliSession, args: &ImageArgs) -> Result<Exit> {
    run_app_command(session, async {
        session.terminal.print(&execute(session, args).await?)?;
        Ok(Exit::Success)
    })
}

async fn execute(session: &CliSession, args: &ImageArgs) -> Result<String> {
    // This refuses another user's directory, whose daemon could not use the unpacked files.
    session.data_dir.create()?;
    let store = ImageStore::new(session.data_dir.images());
    let rows = match &args.command {
        ImageCommand::Load { path, tag } => {
            rows(&store, Some(&load(session, &store, path, tag.as_ref())?))?
        }
        ImageCommand::Ls => list(session, &store).await?,
        ImageCommand::Prune(options) => {
            return Ok(format_report(&prune(session, &store, options).await?, args.output));
        }
        ImageCommand::Pull { images, platform } => {
            let platform = platform.clone().unwrap_or_else(Platform::host);
            let request = |reference| PullRequest { reference, platform: platform.clone() };
            let requests: Vec<_> = images.iter().cloned().map(request).collect();
            rows(&store, Some(&pull_all(&store.writer()?, &requests, &session.terminal).await?))?
        }
    };
    Ok(match args.output {
        OutputFormat::Json => format!("{:#}", json!({ "images": rows })),
        OutputFormat::Table => {
            table(&rows).render(&session.terminal.for_stdout(), usize::MAX).join("\n")
        }
    })
}

async fn list(session: &CliSession, store: &ImageStore) -> Result<Vec<ImageRow>> {
    let mut rows = rows(store, None)?;
    match used_digests(&session.data_dir).await {
        Ok(mut used) => {
            for row in &mut rows {
                row.used_by = Some(used.current.remove(row.digest.as_str()).unwrap_or_default());
                row.in_releases_of =
                    Some(used.releases.remove(row.digest.as_str()).unwrap_or_default());
            }
        }
        Err(error) => session.terminal.info(&format!("warning: {error:#}")),
    }
    Ok(rows)
}

fn load(
    session: &CliSession,
    store: &ImageStore,
    path: &Path,
    tag: Option<&ImageReference>,
) -> Result<Vec<Digest>> {
    let (writer, shown) = (store.writer()?, path.display());
    let images = writer
        .load(path, None, &Platform::host())
        .with_context(|| format!("cannot load {shown}"))?;
    if tag.is_some() && images.len() != 1 {
        let message = format!("--tag names one image, but {shown} holds {}", images.len());
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    for image in &images {
        // A layout may give only a tag, such as `latest`, which is not an image's name.
        let own = image
            .names
            .iter()
            .filter(|name| name.contains([':', '/']))
            .flat_map(|name| name.parse());
        let names = tag.map_or_else(|| own.collect(), |tag| vec![tag.clone()]);
        if names.is_empty() {
            let id = image.digest.short();
            session
                .terminal
                .info(&format!("warning: image {id} has no name; give it one with --tag"));
        }
        for name in names {
            writer.set_tag(&name.to_string(), &image.digest)?;
        }
    }
    Ok(images.into_iter().map(|image| image.digest).collect())
}

async fn prune(session: &CliSession, store: &ImageStore, args: &PruneArgs) -> Result<PruneReport> {
    let busy = "another command is using the image store; try again when it has finished";
    let pruner = store.pruner()?.ok_or_else(|| Failure::new(FailureKind::Conflict, busy))?;
    let mut used = used_digests(&session.data_dir).await?;
    if args.releases {
        used.releases.clear();
    }
    Ok(pruner
        .prune(&roots(&used), if args.all { TaggedImages::Remove } else { TaggedImages::Keep })?)
}

/// Describes the `selected` images, or all. Named images come first.
fn rows(store: &ImageStore, selected: Option<&[Digest]>) -> Result<Vec<ImageRow>> {
    let (tags, mut images) = (store.tags()?, store.images()?);
    images.retain(|image| selected.is_none_or(|digests| digests.contains(&image.digest)));
    let rows = images.into_iter().map(|image| ImageRow {
        names: tags.keys().filter(|name| tags[*name] == image.digest).cloned().collect(),
        digest: image.digest,
        platform: image.config.platform.to_string(),
        size_bytes: image.size,
        used_by: None,
        in_releases_of: None,
    });
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by_key(|row| (row.names.is_empty(), row.names.clone(), row.digest.clone()));
    Ok(rows)
}

fn table(rows: &[ImageRow]) -> Table<5> {
    let mut table = Table::new(["IMAGE", "DIGEST", "PLATFORM", "SIZE", "USED BY"]);
    if rows.iter().all(|row| row.used_by.is_none()) {
        table.hide_column("USED BY");
    }
    for row in rows {
        let mut users: Vec<_> = row.used_by.iter().flatten().cloned().collect();
        if users.is_empty() {
            users.extend(
                row.in_releases_of.iter().flatten().map(|name| format!("{name} (release)")),
            );
        }
        table.add_row([
            if row.names.is_empty() { "-".into() } else { row.names.join(", ").into() },
            row.digest.short().into(),
            row.platform.as_str().into(),
            format_mib(row.size_bytes).into(),
            users.join(", ").into(),
        ]);
    }
    table
}

fn format_mib(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

fn format_report(report: &PruneReport, output: OutputFormat) -> String {
    let PruneReport { images, artifacts, layers, bytes } = report;
    match output {
        OutputFormat::Json => {
            let report = json!({ "images": images, "artifacts": artifacts, "layers": layers, "freed_bytes": bytes });
            format!("{report:#}")
        }
        OutputFormat::Table => {
            let size = format_mib(*bytes);
            format!("freed {size} (images: {images}, artifacts: {artifacts}, layers: {layers})")
        }
    }
}
