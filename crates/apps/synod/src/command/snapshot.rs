//! `synod snapshot …`: a backup of everything the store holds, and a new cluster from one.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use http::header::CONTENT_LENGTH;
use http_body_util::BodyExt;
use serde_json::json;
use synod_member::{Backup, InitialCluster, REVISIONS_SKIPPED, RestoreError};

use super::endpoint::EndpointArgs;
use super::{Output, Session};
use crate::client::Client;
use crate::outcome::{Exit, Failure};
use crate::server::keep_name;
use crate::view::Table;

/// Back up the store, and restore a cluster from a backup.
///
/// `save` takes the backup from a running member, and `status` verifies the file. To restore, run
/// `restore` for each member, with the same file and --initial-cluster and an empty --data-dir.
/// Then start each member with `synod server`. etcdctl and etcdutl cannot read the file.
#[derive(Debug, Args)]
pub(crate) struct SnapshotArgs {
    #[command(flatten)]
    asked: EndpointArgs,

    #[command(subcommand)]
    verb: SnapshotVerb,
}

#[derive(Debug, Subcommand)]
enum SnapshotVerb {
    /// Save the whole store to a file
    Save {
        /// The file to write; an existing file is replaced only when the new one is complete
        file: PathBuf,
    },
    /// Verify a snapshot file and summarize its content
    Status {
        /// The snapshot file
        file: PathBuf,
        /// The output format
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Create a member's data directory for a new cluster from a snapshot file
    ///
    /// Run this for each member, then start the members with `synod server`.
    Restore(RestoreArgs),
}

#[derive(Debug, Args)]
struct RestoreArgs {
    /// The snapshot file; use the same file for all members
    file: PathBuf,

    /// This member's name
    #[arg(long, default_value = "default", value_name = "NAME")]
    name: String,

    /// All members of the new cluster with their peer URLs, as for `synod server`
    #[arg(long, value_name = "NAME=URL,...", default_value = "default=http://127.0.0.1:2380")]
    initial_cluster: String,

    /// Distinguishes new clusters that have the same members
    #[arg(long, default_value = "synod", value_name = "TOKEN")]
    initial_cluster_token: String,

    /// Advance revisions and event positions by this count, and mark earlier revisions as compacted
    ///
    /// The count must exceed the revisions that the old cluster made after the snapshot. Its
    /// clients then have to read again, instead of missing changes under revisions that they have
    /// already seen. Use the same count for all members. 0 keeps revisions and positions.
    #[arg(long, default_value_t = REVISIONS_SKIPPED, value_name = "COUNT")]
    skip_revisions: u64,
}

pub(crate) async fn run(session: &Session, args: &SnapshotArgs) -> Result<Exit> {
    match &args.verb {
        SnapshotVerb::Save { file } => {
            let client = args.asked.client(session)?;
            let bytes = save(&client, file).await?;
            session.terminal.say(&format!("{bytes} bytes are in {}", file.display()));
            Ok(Exit::Done)
        }
        SnapshotVerb::Status { file, output } => status(session, file, *output),
        SnapshotVerb::Restore(args) => restore(session, args),
    }
}

fn read(file: &Path) -> Result<Backup> {
    synod_member::read_backup(file).with_context(|| format!("{} is no backup", file.display()))
}

fn status(session: &Session, file: &Path, output: Output) -> Result<Exit> {
    let backup = read(file)?;
    if output == Output::Json {
        let keyspaces = backup.keyspaces().map(|(name, stats)| {
            json!({ "name": name, "revision": stats.revision.get(), "keys": stats.keys })
        });
        let value = json!({
            "cluster_id": backup.cluster().to_string(),
            "entry": backup.position().index.get(),
            "bytes": backup.file_len(),
            "digest": backup.digest().to_string(),
            "keyspaces": keyspaces.collect::<Vec<_>>(),
        });
        session.terminal.data(&serde_json::to_string_pretty(&value)?)?;
        return Ok(Exit::Done);
    }
    let mut table = Table::new(["KEYSPACE", "REVISION", "KEYS", "BYTES"]);
    for (name, stats) in backup.keyspaces() {
        table.row([
            name.into(),
            stats.revision.to_string().into(),
            stats.keys.to_string().into(),
            stats.live_bytes.to_string().into(),
        ]);
    }
    session.terminal.say(&format!(
        "whole; cluster {} at log entry {}",
        backup.cluster(),
        backup.position().index
    ));
    let lines = table.lines(&session.terminal.for_data(), usize::MAX);
    session.terminal.data(&lines.join("\n"))?;
    Ok(Exit::Done)
}

fn restore(session: &Session, args: &RestoreArgs) -> Result<Exit> {
    let mut backup = read(&args.file)?;
    if args.skip_revisions > 0 {
        backup.skip_revisions(args.skip_revisions);
    }
    // The new cluster must not be taken for the old one, though it may have the same members; all
    // of them begin with the same, or do not find each other.
    let token = format!("{} after {}", args.initial_cluster_token, backup.digest());
    let beginning = InitialCluster::parse(&token, &args.initial_cluster)
        .and_then(|cluster| cluster.beginning(&args.name))
        .map_err(|error| {
            let message = format!("{error}; --initial-cluster NAME=URL,... names them");
            Failure::new(Exit::Usage, message)
        })?;
    let identity = beginning.identity();
    session.data_dir.create()?;
    let store = session.data_dir.store();
    synod_member::restore(&store, backup, beginning).map_err(|error| match error {
        RestoreError::NotEmpty => {
            let message = format!("{}: {error}", store.display());
            anyhow::Error::from(Failure::new(Exit::Conflict, message))
        }
        error => anyhow::Error::new(error).context(format!("{} is of no use", store.display())),
    })?;
    keep_name(&session.data_dir, &args.name)?;
    session.terminal.say(&format!(
        "{} is member {} of the new cluster {}; start it with `synod server`, or with `synod up` \
         if the backup is of a daemon",
        session.data_dir.path().display(),
        identity.member,
        identity.cluster
    ));
    Ok(Exit::Done)
}

/// What is in the store may be secret, so the file is for its owner alone.
async fn save(client: &Client, path: &Path) -> Result<u64> {
    let directory = match path.parent() {
        Some(parent) if parent != Path::new("") => parent,
        _ => Path::new("."),
    };
    if !directory.is_dir() {
        let message = format!("there is no directory {}; make it first", directory.display());
        return Err(Failure::new(Exit::NotFound, message).into());
    }
    let answer = client.raw("/v1/snapshot").await?;
    let expected: Option<u64> = answer
        .headers()
        .get(CONTENT_LENGTH)
        .and_then(|len| len.to_str().ok())
        .and_then(|len| len.parse().ok());
    let name = path.file_name().with_context(|| format!("{} names no file", path.display()))?;
    // Beside it may lie other backups, whatever they are called.
    let draft = format!(".{}.{}", name.to_string_lossy(), std::process::id());
    let draft = path.with_file_name(draft);
    // In a container every command has the same number, also one that was killed here.
    let _ = std::fs::remove_file(&draft);
    let written = write(answer.into_body(), &draft).await;
    let whole = written.and_then(|written| match expected {
        Some(expected) if expected != written => {
            let message = format!(
                "the member stopped after {written} of {expected} bytes; {} is as it was",
                path.display()
            );
            Err(Failure::new(Exit::Unreachable, message).into())
        }
        _ => Ok(written),
    });
    if whole.is_err() {
        // It is of no use, and may not even be there.
        let _ = std::fs::remove_file(&draft);
        return whole;
    }
    std::fs::rename(&draft, path).with_context(|| format!("cannot write {}", path.display()))?;
    synod_sys::file::sync_directory(directory).context("the file's name may not be durable")?;
    whole
}

async fn write(mut body: hyper::body::Incoming, path: &Path) -> Result<u64> {
    let cannot = || format!("cannot write {}", path.display());
    let mut options = File::options();
    options.write(true).create_new(true).mode(0o600);
    let mut file = options.open(path).with_context(cannot)?;
    let mut written = 0;
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame.context("the member stopped while answering")?.into_data() {
            file.write_all(&data).with_context(cannot)?;
            written += data.len() as u64;
        }
    }
    file.sync_all().with_context(cannot)?;
    Ok(written)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::time::{advance, pause, resume};

    use super::*;

    #[tokio::test]
    async fn a_member_may_take_long_to_write_its_snapshot() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let member = tokio::spawn(async move {
            let (mut socket, _) = listener.accept().await.unwrap();
            assert!(socket.read(&mut [0; 1024]).await.unwrap() > 0);
            pause();
            advance(Duration::from_secs(3600)).await;
            resume();
            socket.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ndata").await.unwrap();
        });
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("backup");
        let client = Client::over(&url, None).unwrap();
        assert_eq!(save(&client, &file).await.unwrap(), 4);
        assert_eq!(std::fs::read(file).unwrap(), b"data");
        member.await.unwrap();
        let error = save(&client, &directory.path().join("missing/backup")).await.unwrap_err();
        assert!(error.to_string().contains("missing; make it first"), "{error}");
    }
}
