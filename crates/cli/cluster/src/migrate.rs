//! `synod migrate`: copies a running etcd, Consul or ZooKeeper to a running Synod cluster.

mod access;

use anyhow::{Result, bail};
use clap::Args;
use synod_cli_session::{CliSession, block_on};
use synod_migrate::consul::{ConsulEndpoint, ConsulMigration};
use synod_migrate::zookeeper::ZooKeeperMigration;
use synod_migrate::{MigrationOptions, MigrationOutcome};
use synod_operation::{Failure, FailureKind};
use synod_term::Exit;

use access::{SourceAccess, TargetAccess};

const DEFAULT_TARGET: &str = "http://127.0.0.1:2379";

/// Copy the data of a running etcd, Consul or ZooKeeper to a Synod cluster.
///
/// From etcd, copies the keys and leases at one revision, then applies every later change until the
/// target has caught up. Nothing is written to etcd. Users and roles are not copied, and watchers
/// must read again because revisions change.
///
/// To cut over, run with --follow until both clusters are in sync. Then stop the programs that
/// write, press Ctrl-C, wait for "everything up to revision N was copied", and start the programs
/// with the new addresses.
///
/// From Consul, copies the keys and their flags once. Sessions, services and tokens are not copied.
///
/// From ZooKeeper, copies the nodes with their data, ACLs and stats. Sessions and ephemeral nodes are
/// not copied. To cut over, stop the programs that write, and run again with --replace.
#[derive(Debug, Args)]
pub struct MigrateArgs {
    /// The members of the source etcd, such as etcd://10.0.0.1:2379,10.0.0.2:2379; write https://
    /// for TLS
    #[arg(value_name = "etcd://HOST:PORT,...", required_unless_present = "from")]
    source: Option<String>,

    /// The source, in place of the argument: etcd://HOST:PORT, consul://HOST:PORT (consuls:// for TLS)
    /// or zookeeper://HOST:PORT,...
    #[arg(long, value_name = "URL", conflicts_with = "source")]
    from: Option<String>,

    #[command(flatten)]
    source_access: SourceAccess,

    /// The client URL of a member of the target cluster; from Consul, its --listen-consul address;
    /// from ZooKeeper, its --listen-native address as synod://HOST:PORT
    #[arg(
        long,
        env = "SYNOD_ENDPOINT",
        value_name = "URL",
        default_value = DEFAULT_TARGET
    )]
    to: String,

    #[command(flatten)]
    target_access: TargetAccess,

    /// Copy only keys with this prefix; from ZooKeeper, only the subtree at this path
    #[arg(long, value_name = "PREFIX", default_value = "")]
    prefix: String,

    /// Keep applying the source's changes until Ctrl-C, which is the cut-over
    #[arg(long)]
    follow: bool,

    /// Make keys that already exist in the target match the source; this resumes an interrupted
    /// migration
    #[arg(long)]
    replace: bool,
}

pub fn run(session: &CliSession, args: &MigrateArgs) -> Result<Exit> {
    block_on(execute(session, args))
}

async fn execute(session: &CliSession, args: &MigrateArgs) -> Result<Exit> {
    let source = args.source.clone().or_else(|| args.from.clone()).unwrap_or_default();
    if matches!(source.split_once("://"), Some(("consul" | "consuls", _))) {
        consul_migration(args, source)?.run(&session.terminal).await?;
        return Ok(Exit::Success);
    }
    if args.source_access.source_token_file.is_some() || args.target_access.to_token_file.is_some()
    {
        bail!(usage("token files apply only to a consul:// source"));
    }
    if matches!(source.split_once("://"), Some(("zookeeper" | "zookeepers", _))) {
        return zookeeper_migration(args, source)?.run(&session.terminal).await.map(exit_code);
    }
    let options = MigrationOptions {
        source,
        source_access: args.source_access.access(),
        target_url: args.to.clone(),
        target_access: args.target_access.access(),
        prefix: args.prefix.clone(),
        follow: args.follow,
        replace: args.replace,
    };
    synod_migrate::run(&options, Box::new(session.terminal)).await.map(exit_code)
}

fn exit_code(outcome: MigrationOutcome) -> Exit {
    match outcome {
        MigrationOutcome::Complete => Exit::Success,
        MigrationOutcome::Interrupted => Exit::Interrupted,
    }
}

fn zookeeper_migration(args: &MigrateArgs, source: String) -> Result<ZooKeeperMigration> {
    if args.follow {
        bail!(usage(
            "--follow applies only to etcd; to copy ZooKeeper's later changes, run again with --replace"
        ));
    }
    Ok(ZooKeeperMigration {
        source,
        source_access: args.source_access.access(),
        target: args.to.clone(),
        target_access: args.target_access.access(),
        prefix: args.prefix.clone(),
        replace: args.replace,
        quota_bytes: synod_zookeeper_front::DEFAULT_QUOTA_BYTES,
    })
}

fn consul_migration(args: &MigrateArgs, url: String) -> Result<ConsulMigration> {
    let access = args.source_access.access();
    if args.follow {
        bail!(usage(
            "--follow applies only to etcd; to copy Consul's later changes, run again with --replace"
        ));
    }
    if access.user.is_some() {
        bail!(usage("Consul has no users; use --source-token-file"));
    }
    if args.to == DEFAULT_TARGET {
        bail!(usage(
            "add --to with the target's --listen-consul address, such as http://127.0.0.1:8501"
        ));
    }
    Ok(ConsulMigration {
        source: ConsulEndpoint {
            url,
            access,
            token_file: args.source_access.source_token_file.clone(),
        },
        target: ConsulEndpoint {
            url: args.to.clone(),
            access: args.target_access.access(),
            token_file: args.target_access.to_token_file.clone(),
        },
        prefix: args.prefix.clone(),
        replace: args.replace,
    })
}

fn usage(message: &str) -> Failure {
    Failure::new(FailureKind::Usage, message)
}
