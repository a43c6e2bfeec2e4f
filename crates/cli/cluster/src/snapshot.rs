//! `synod snapshot`: backs up the store, and restores a backup as a new cluster.

mod blobs;
mod data_only;
mod keys;
mod save;
mod trailer;

use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, io};

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use serde_json::json;
use synod_cli_session::{CliSession, block_on};
use synod_crypto::ClusterCa;
use synod_datadir::DataDir;
use synod_datadir::credentials::credentials_file;
use synod_enroll::ServerMember;
use synod_member::{Backup, InitialCluster, InitialClusterError, REVISIONS_SKIPPED, RestoreError};
use synod_operation::{Failure, FailureKind};
use synod_peers::NodeSettings;
use synod_secrets::BackupSecrets;
use synod_server::restored::{
    mark_runs_restored, mark_sagas_restored, revisions_to_skip, skip_revisions,
};
use synod_server::{authority_file, issue_certificate, save_name};
use synod_term::{Exit, OutputFormat, Table};

use crate::endpoint::EndpointArgs;
use save::BackupExtras;
use trailer::BackupFile;

/// Back up the store, and restore a cluster from a backup.
///
/// `save` takes the backup from a running member, and `status` verifies the file. To restore, run
/// `restore` for each member, with the same file and --initial-cluster and an empty --data-dir.
/// Then start each member with `synod server`. etcdctl and etcdutl cannot read the file.
///
/// On a server of `synod cluster`, the backup includes images and artifacts. Restore it on one
/// machine, and run `synod cluster init` there.
#[derive(Debug, Args)]
pub struct SnapshotArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,

    #[command(subcommand)]
    command: SnapshotCommand,
}

#[derive(Debug, Subcommand)]
enum SnapshotCommand {
    /// Save the whole store to a file
    ///
    /// A member without a quorum saves its local state, including its whole log, and the command
    /// warns.
    Save {
        /// The file to write, or - for standard output; an existing file is replaced only when the
        /// new one is complete
        file: PathBuf,
        /// Add the data directory's root key, so that anyone with the file can decrypt its secrets
        #[arg(long)]
        with_key: bool,
    },
    /// Verify a snapshot file and summarize its content
    Status {
        /// The snapshot file
        file: PathBuf,
        /// The output format
        #[arg(long, value_enum, default_value_t)]
        output: OutputFormat,
    },
    /// Create a member's data directory for a new cluster from a snapshot file
    ///
    /// Run this for each member, then start the members with `synod server`.
    Restore(RestoreArgs),
}

#[derive(Debug, Args)]
struct RestoreArgs {
    /// The snapshot file, or - for standard input; use the same file for all members
    file: PathBuf,

    /// Omit the nodes and leave the apps down, to move their events, keys and secrets to another
    /// kind of installation
    #[arg(long, conflicts_with_all = ["initial_cluster", "authority"])]
    data_only: bool,

    /// This member's name
    #[arg(long, default_value = "default", value_name = "NAME")]
    name: String,

    /// All members of the new cluster with their peer URLs, as for `synod server`
    #[arg(long, value_name = "NAME=URL,...", default_value = "default=http://127.0.0.1:2380")]
    initial_cluster: String,

    /// Distinguishes new clusters that have the same members
    #[arg(long, default_value = "synod", value_name = "TOKEN")]
    initial_cluster_token: String,

    /// Give this member a certificate from this authority.pem, and a copy of the file; use it for all
    /// members of a cluster that was created with `synod server --init`
    #[arg(long, value_name = "FILE")]
    authority: Option<PathBuf>,

    /// Take the root key for the backup's secrets from this file of `synod secret key export`
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,

    /// Advance revisions and event positions by this count, and mark earlier revisions as compacted
    ///
    /// The count must exceed the revisions that the old cluster made after the snapshot. Its
    /// clients then have to read again, instead of missing changes under revisions that they have
    /// already seen. Use the same count for all members. 0 keeps revisions and positions. The
    /// default is 2^40; for a single member, a count that grows with the clock is added, so that
    /// a second restore does not reuse the positions of the first.
    #[arg(long, value_name = "COUNT")]
    skip_revisions: Option<u64>,
}

pub fn run(session: &CliSession, args: &SnapshotArgs) -> Result<Exit> {
    block_on(execute(session, args))
}

async fn execute(session: &CliSession, args: &SnapshotArgs) -> Result<Exit> {
    match &args.command {
        SnapshotCommand::Save { file, with_key } => {
            session.data_dir.require_local("`synod snapshot save`")?;
            let client = args.endpoint.member_client(session)?;
            let is_server =
                !args.endpoint.is_explicit() && ServerMember::find(&session.data_dir)?.is_some();
            let key_dir = with_key.then(|| session.data_dir.path());
            let extras = BackupExtras { key_dir, server: is_server.then_some(session) };
            save::run(session, &client, file, extras).await
        }
        SnapshotCommand::Status { file, output } => status(session, file, *output),
        SnapshotCommand::Restore(args) => Box::pin(restore(session, args)).await,
    }
}

fn open_backup(file: &Path) -> Result<BackupFile> {
    BackupFile::read(file).with_context(|| format!("{} is not a valid backup", file.display()))
}

/// Copies standard input to a file, because a backup is read from its end.
fn receive_backup(data_dir: &DataDir) -> Result<BackupFile> {
    data_dir.require_local("`synod snapshot restore`")?;
    data_dir.create()?;
    let path = data_dir.path().join("backup.received");
    let backup = fs::File::create(&path)
        .and_then(|mut file| io::copy(&mut io::stdin(), &mut file))
        .with_context(|| format!("cannot write {}", path.display()))
        .and_then(|_| BackupFile::read(&path).context("standard input is not a valid backup"));
    // The backup keeps the file open.
    let _ = fs::remove_file(&path);
    backup
}

fn status(session: &CliSession, file: &Path, output: OutputFormat) -> Result<Exit> {
    let BackupFile { mut backup, root_keys: keys, blobs } = open_backup(file)?;
    let secrets = BackupSecrets::read(backup.state_mut())?;
    let (root_keys, has_keys) = (secrets.root_keys(), secrets.unreadable(&keys).is_empty());
    if output == OutputFormat::Json {
        let keyspaces = backup.keyspaces().map(|(name, stats)| {
            json!({ "name": name, "revision": stats.revision.get(), "keys": stats.keys })
        });
        let mut value = json!({
            "cluster_id": backup.cluster().to_string(),
            "entry": backup.position().index.get(),
            "bytes": backup.file_len(),
            "digest": backup.digest().to_string(),
            "keyspaces": keyspaces.collect::<Vec<_>>(),
        });
        if !root_keys.is_empty() {
            value["root_keys"] = json!({ "ids": root_keys, "included": has_keys });
        }
        if let Some(blobs) = blobs {
            value["blobs"] = blobs.count().into();
        }
        session.terminal.print(&serde_json::to_string_pretty(&value)?)?;
        return Ok(Exit::Success);
    }
    let mut table = Table::new(["KEYSPACE", "REVISION", "KEYS", "BYTES"]);
    for (name, stats) in backup.keyspaces() {
        table.add_row([
            name.into(),
            stats.revision.to_string().into(),
            stats.keys.to_string().into(),
            stats.live_bytes.to_string().into(),
        ]);
    }
    session.terminal.info(&format!(
        "intact; cluster {} at log entry {}",
        backup.cluster(),
        backup.position().index
    ));
    if !root_keys.is_empty() {
        let (ids, verb) = (root_keys.join(", "), if has_keys { "includes" } else { "lacks" });
        session.terminal.info(&format!("its secrets need root key {ids}, which the file {verb}"));
    }
    if let Some(blobs) = blobs {
        session.terminal.info(&format!("blobs of images and artifacts: {}", blobs.count()));
    }
    let lines = table.render(&session.terminal.for_stdout(), usize::MAX);
    session.terminal.print(&lines.join("\n"))?;
    Ok(Exit::Success)
}

async fn restore(session: &CliSession, args: &RestoreArgs) -> Result<Exit> {
    let authority = args.authority.as_deref().map(read_authority).transpose()?;
    reject_node(&session.data_dir)?;
    let BackupFile { mut backup, mut root_keys, mut blobs } = match args.file.to_str() {
        Some("-") => receive_backup(&session.data_dir)?,
        _ => open_backup(&args.file)?,
    };
    if args.data_only {
        blobs = None;
    } else {
        data_only::require_same_platform(&mut backup, session.data_dir.path())?;
    }
    let secrets = BackupSecrets::read(backup.state_mut())?;
    secrets.mark_restored(backup.state_mut())?;
    if let Some(file) = &args.key_file {
        root_keys.merge(&keys::read_key_file(file, &secrets)?);
    }
    let invalid_cluster = |error: InitialClusterError| {
        Failure::new(
            FailureKind::Usage,
            format!("{error}; list the members with --initial-cluster NAME=URL,..."),
        )
    };
    let listed = InitialCluster::parse(&args.initial_cluster_token, &args.initial_cluster);
    let members = listed.map_err(invalid_cluster)?.members().count();
    if blobs.is_some() && (members > 1 || authority.is_some()) {
        let message = "this backup is of a cluster of machines; restore it on one machine without \
                       --initial-cluster and --authority, and let the other servers join";
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    let mut warnings = prepare(&mut backup, args.skip_revisions, members)?;
    // The digest distinguishes the new cluster from the old one, even with the same members. It
    // also keeps members that were restored from different backups apart.
    let token = format!("{} after {}", args.initial_cluster_token, backup.digest());
    let cluster = InitialCluster::parse(&token, &args.initial_cluster).map_err(invalid_cluster)?;
    let bootstrap = cluster.bootstrap_config(&args.name).map_err(invalid_cluster)?;
    let identity = bootstrap.identity();
    session.data_dir.require_local("`synod snapshot restore`")?;
    session.data_dir.create()?;
    let mut store = session.data_dir.store();
    if args.data_only {
        store.set_extension("restoring");
        // An interrupted restore may have left this directory.
        let _ = fs::remove_dir_all(&store);
    }
    reject_leftovers(&session.data_dir, authority.is_some())?;
    warnings.extend(keys::install(&root_keys, session.data_dir.path(), &secrets)?);
    if let Some(blobs) = &mut blobs {
        blobs.install(&session.data_dir).context("failed to restore the images and artifacts")?;
        synod_enroll::init::require(&session.data_dir)?;
    }
    // Write the certificate first. Without it, the store would start and not authenticate its
    // peers.
    if let Some(authority) = &authority {
        let this_member = cluster.members().filter(|(name, _)| *name == args.name);
        let urls: Vec<String> = this_member.flat_map(|(_, urls)| urls).collect();
        issue_certificate(&session.data_dir, authority, identity, &urls)?;
    }
    synod_member::restore(&store, backup, bootstrap).map_err(|error| match error {
        RestoreError::NotEmpty => {
            let message = format!("{}: {error}", store.display());
            anyhow::Error::from(Failure::new(FailureKind::Conflict, message))
        }
        error => {
            anyhow::Error::new(error).context(format!("failed to restore into {}", store.display()))
        }
    })?;
    if args.data_only {
        data_only::finish(&store, &session.data_dir.store()).await?;
    }
    save_name(&session.data_dir, &args.name)?;
    let command = match blobs {
        _ if data_only::is_pod(session.data_dir.path()) => {
            "`synod kube install`, unless that is running"
        }
        Some(_) => "`synod cluster init --advertise HOST`",
        None if args.data_only => "`synod up`",
        None => "`synod server`, or with `synod up` if the backup is of a daemon",
    };
    session.terminal.info(&format!(
        "{} is member {} of the new cluster {}; start it with {command}",
        session.data_dir.path().display(),
        identity.member,
        identity.cluster
    ));
    for warning in warnings {
        session.terminal.error(&format!("warning: {warning}"));
    }
    Ok(Exit::Success)
}

fn reject_node(data_dir: &DataDir) -> Result<()> {
    let Some(NodeSettings { name, .. }) = NodeSettings::load(data_dir.path())? else {
        return Ok(());
    };
    let message = format!(
        "this machine is node {name} of a cluster; nothing was restored. Run `synod cluster leave \
         --force` first"
    );
    Err(Failure::new(FailureKind::Conflict, message).into())
}

/// Turns the backup into the first state of a cluster with `members` members. Returns warnings.
fn prepare(backup: &mut Backup, skip: Option<u64>, members: usize) -> Result<Vec<String>> {
    let mut warnings = mark_sagas_restored(backup)?;
    let clock_skip = revisions_to_skip(SystemTime::now());
    let skip = match skip {
        Some(skip) => skip,
        None if members == 1 => clock_skip,
        // The count cannot depend on the clock here: members are restored at different times, and
        // all must get the same state.
        None => {
            warnings.push(format!(
                "if another cluster was restored or forced from the same store, this one may reuse \
                 its revisions and event positions; in that case restore all members again with \
                 one higher count, such as `--skip-revisions {clock_skip}`"
            ));
            REVISIONS_SKIPPED
        }
    };
    if skip > 0 {
        skip_revisions(backup, skip)?;
    }
    warnings.extend(mark_runs_restored(backup)?);
    Ok(warnings)
}

fn read_authority(file: &Path) -> Result<ClusterCa, Failure> {
    ClusterCa::load(file).map_err(|error| {
        let message = format!(
            "--authority {}: {:#}; name a copy of the authority.pem that `synod server --init` made",
            file.display(),
            anyhow::Error::new(error)
        );
        Failure::new(FailureKind::Usage, message)
    })
}

/// Fails if the directory has a store, whose certificate would be overwritten, or certificates that
/// the new member cannot use.
fn reject_leftovers(data_dir: &DataDir, has_authority: bool) -> Result<(), Failure> {
    let store = data_dir.store();
    let mut files = fs::read_dir(&store).into_iter().flatten().flatten();
    if files.any(|file| file.file_name() != "lock") {
        let message = format!("{}: {}", store.display(), RestoreError::NotEmpty);
        return Err(Failure::new(FailureKind::Conflict, message));
    }
    let certificates = [authority_file(data_dir), credentials_file(data_dir)];
    let Some(file) = certificates.iter().find(|file| !has_authority && file.exists()) else {
        return Ok(());
    };
    let message = format!(
        "{} belongs to a cluster with certificates; nothing was restored. Add --authority FILE \
         for every member, or name an empty directory to restore without certificates",
        file.display()
    );
    Err(Failure::new(FailureKind::Conflict, message))
}
