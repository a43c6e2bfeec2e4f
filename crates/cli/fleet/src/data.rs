//! `synod data`.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use http_body_util::BodyExt;
use serde_json::{json, to_string_pretty};
use synod_api::DataChange;
use synod_cli_session::{CliSession, resolve, run_app_command};
use synod_client::AdminClient;
use synod_fleet::BoundSlot;
use synod_jobs::DataSlot;
use synod_operation::{Failure, FailureKind};
use synod_term::{Exit, OutputFormat, Table, Terminal};
use synod_text::format_size;

/// Copy, move and release the data directories and volumes of a cluster.
///
/// Stop the service first. No command deletes data: a replaced directory is renamed.
#[derive(Debug, Args)]
pub struct DataArgs {
    #[command(subcommand)]
    command: DataCommand,

    /// The output format
    #[arg(long, short, global = true, value_enum, default_value_t, value_name = "FORMAT")]
    output: OutputFormat,
}

#[derive(Debug, Subcommand)]
enum DataCommand {
    /// List the slots with data, and their nodes
    #[command(alias = "list")]
    Ls,
    /// Save a slot's data as a tar archive
    Export {
        #[command(flatten)]
        slot: SlotArgs,
        /// The archive to write
        file: PathBuf,
    },
    /// Replace a slot's data with an exported archive
    Import {
        #[command(flatten)]
        slot: SlotArgs,
        /// The archive to read
        file: PathBuf,
        /// The node that gets the data [default: the slot's node]
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
    },
    /// Copy a slot's data to another node, where the slot then runs
    Move {
        #[command(flatten)]
        slot: SlotArgs,
        /// The node that gets the data
        #[arg(long, value_name = "NODE")]
        to: String,
    },
    /// Let a slot start on any node, with an empty directory
    Release(SlotArgs),
}

#[derive(Debug, Args)]
struct SlotArgs {
    /// SERVICE or APP/SERVICE
    service: String,
    /// The slot, if the service has several
    #[arg(long, value_name = "NUMBER")]
    slot: Option<u32>,
}

impl SlotArgs {
    async fn resolve(&self, client: &AdminClient) -> Result<DataSlot> {
        let mut bound = client.list_data_slots().await?.slots;
        // A qualified name also works for an app that is down.
        let (app, service) = match self.service.split_once('/') {
            Some((app, service)) => (app.to_owned(), service.to_owned()),
            None => match resolve::service(client, &self.service).await {
                Ok(found) => (found.app, found.service),
                Err(error) => return Err(self.suggest_apps(&bound).map_or(error, Into::into)),
            },
        };
        bound.retain(|slot| slot.app == app && slot.service == service);
        if self.slot.is_none() && bound.len() > 1 {
            let message = format!(
                "{app}/{service} has {} slots with data; choose one with --slot",
                bound.len()
            );
            return Err(Failure::new(FailureKind::Usage, message).into());
        }
        let slot = self.slot.or(bound.first().map(|bound| bound.slot)).unwrap_or(0);
        Ok(DataSlot { app, service, slot })
    }

    /// Returns an error that lists the qualified names under which the service has data.
    fn suggest_apps(&self, bound: &[BoundSlot]) -> Option<Failure> {
        let slots = bound.iter().filter(|slot| slot.service == self.service);
        let mut names = Vec::from_iter(slots.map(|slot| format!("{}/{}", slot.app, slot.service)));
        names.dedup();
        let message = format!("name the app too: {}", names.join(" or "));
        (!names.is_empty()).then(|| Failure::new(FailureKind::Usage, message))
    }
}

pub fn run(session: &CliSession, args: &DataArgs) -> Result<Exit> {
    run_app_command(session, async {
        let terminal = &session.terminal;
        let client = crate::connect(session).await?;
        let remedy = "`kubectl get pvc` lists the volumes, and `kubectl cp` copies their files";
        session.refuse_on_kubernetes(remedy).await?;
        let (json, text) = execute(&client, terminal, &args.command).await?;
        terminal.print(&if args.output == OutputFormat::Json { json } else { text })?;
        Ok(Exit::Success)
    })
}

/// Returns the result as JSON and as text.
async fn execute(
    client: &AdminClient,
    terminal: &Terminal,
    command: &DataCommand,
) -> Result<(String, String)> {
    let change = match command {
        DataCommand::Ls => {
            let list = client.list_data_slots().await?;
            return Ok((to_string_pretty(&list)?, table(list.slots, terminal)));
        }
        DataCommand::Export { slot, file } => {
            let bytes = export(client, &slot.resolve(client).await?, file).await?;
            let json =
                to_string_pretty(&json!({ "file": file.to_string_lossy(), "bytes": bytes }))?;
            return Ok((json, format!("saved {} to {}", format_size(bytes), file.display())));
        }
        DataCommand::Import { slot, file, to } => {
            let archive = open_archive(file)?;
            client.import_data(&slot.resolve(client).await?, to.clone(), archive).await?
        }
        DataCommand::Move { slot, to } => {
            client.move_data(&slot.resolve(client).await?, to).await?
        }
        DataCommand::Release(slot) => client.release_data(&slot.resolve(client).await?).await?,
    };
    Ok((to_string_pretty(&change)?, describe(change)))
}

/// Refuses a directory, and a file with other content than a tar archive. A pipe is not checked.
fn open_archive(path: &Path) -> Result<File> {
    const MAGIC_OFFSET: u64 = 257;
    let file = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
    let mut magic = [0; 5];
    let is_tar = file.read_exact_at(&mut magic, MAGIC_OFFSET).is_ok() && magic == *b"ustar";
    if !is_tar && (path.is_dir() || path.is_file() && file.metadata()?.len() > 0) {
        let message = format!(
            "{} is not an uncompressed tar archive; `synod data export` and `tar -cf` write one",
            path.display()
        );
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    Ok(file)
}

/// Returns the archive's size. An existing file is replaced only by a complete archive.
async fn export(client: &AdminClient, slot: &DataSlot, path: &Path) -> Result<u64> {
    let cannot_write = || format!("cannot write {}", path.display());
    if path.symlink_metadata().is_ok_and(|existing| !existing.is_file()) {
        let message = format!("{}: it is not a regular file", cannot_write());
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    let directory = path.parent().unwrap_or(path);
    let mut file = tempfile::NamedTempFile::new_in(directory).with_context(cannot_write)?;
    let mut archive = client.export_data(slot).await?;
    while let Some(frame) = archive.frame().await {
        let frame =
            frame.context("the export ended early; see the daemon's log on the slot's node")?;
        file.write_all(&frame.into_data().unwrap_or_default()).with_context(cannot_write)?;
    }
    file.as_file().sync_all().with_context(cannot_write)?;
    Ok(file.persist(path).with_context(cannot_write)?.metadata()?.len())
}

fn table(slots: Vec<BoundSlot>, terminal: &Terminal) -> String {
    let mut table = Table::new(["APP", "SERVICE", "SLOT", "NODE"]);
    for BoundSlot { app, service, slot, node } in slots {
        table.add_row([app, service, slot.to_string(), node].map(Into::into));
    }
    table.render(&terminal.for_stdout(), terminal.stdout_width()).join("\n")
}

fn describe(DataChange { slots, node, notes }: DataChange) -> String {
    let lines = slots.iter().map(|slot| match &node {
        Some(node) => format!("the data of {slot} is now on node {node}"),
        None => format!("released {slot}; its next instance starts with an empty directory"),
    });
    Vec::from_iter(lines.chain(notes)).join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_each_app_with_data_once() {
        let bound = [("a", "db", 0), ("a", "db", 1), ("b", "db", 0), ("c", "web", 0)];
        let bound = bound.map(|(app, service, slot)| BoundSlot {
            app: app.into(),
            service: service.into(),
            slot,
            node: "w1".into(),
        });
        let suggest =
            |name: &str| SlotArgs { service: name.into(), slot: None }.suggest_apps(&bound);
        assert_eq!(suggest("db").unwrap().to_string(), "name the app too: a/db or b/db");
        assert!(suggest("cache").is_none());
    }

    #[test]
    fn opens_only_tar_archives() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("archive");
        let mut header = [0; 512];
        header[257..262].copy_from_slice(b"ustar");
        for (content, is_accepted) in [(&header[..], true), (b"short", false), (&[1; 512], false)] {
            std::fs::write(&path, content).unwrap();
            assert_eq!(open_archive(&path).is_ok(), is_accepted, "{content:?}");
        }
        let error = open_archive(directory.path()).unwrap_err();
        assert!(error.to_string().contains("not an uncompressed tar archive"), "{error}");
    }
}
