//! A cluster of several members on one machine, for `synod up --members 3`.
//!
//! Each member is a separate process, so users can kill one to observe the effect. Like instances,
//! members survive a daemon crash, and the next daemon adopts them.
//!
//! Every local user can reach loopback, so members and the daemon authenticate each other with
//! certificates from the data directory.

use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context, Result};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use synod_agent::SystemProcess;
use synod_crypto::{ClusterCa, MemberKey};
use synod_member::{InitialCluster, OpenMemberError};
use synod_operation::{Failure, FailureKind};
use synod_remote::{RemoteSecurity, RemoteStore};
use synod_sys::file::{Durability, replace};
use synod_sys::process::Process;
use synod_task::{TaskKind, Tasks};
use tokio_rustls::rustls::ClientConfig;

use crate::credentials::{credentials_file, member_tls_config};
use crate::data_dir::DataDir;
use crate::external_store::{StoreAndCluster, into_handles};
use crate::start_failure;

/// Calls wait this long for a reachable member. Members are always restarted, but that can be slow.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(30);

const SUPERVISOR_TASK: TaskKind = TaskKind::long_running("member-keeper");

/// A local cluster, whose members may or may not be running.
#[derive(Clone, Debug)]
pub struct LocalCluster {
    directory: PathBuf,
    members: Vec<LocalMemberConfig>,
}

/// A member's saved configuration. The ports are fixed, because peers address each other by them.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct LocalMemberConfig {
    name: String,
    client_port: u16,
    native_port: u16,
    peer_port: u16,
}

impl LocalCluster {
    /// Loads the directory's cluster of `size` members, creating it on first use.
    pub fn new(data_dir: &DataDir, size: u8) -> Result<Self> {
        let directory = data_dir.members(size);
        let path = directory.join("members.json");
        let members = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let local = Self { directory, members: choose_ports(size)? };
                local.issue_certificates()?;
                // Write this file last, because it marks the setup as complete.
                replace(&path, &serde_json::to_vec(&local.members)?, Durability::Durable)?;
                return Ok(local);
            }
            contents => contents
                .map_err(anyhow::Error::from)
                .and_then(|contents| Ok(serde_json::from_slice(&contents)?)),
        };
        let members = members.with_context(|| format!("{} can't be read", path.display()))?;
        Ok(Self { directory, members })
    }

    /// Keeps all members running until `tasks` is cancelled.
    pub fn supervise(&self, tasks: &Tasks) -> Result<()> {
        self.check_disk_space()?;
        for member in &self.members {
            tasks.spawn(SUPERVISOR_TASK, self.system_process(member)?.supervise());
        }
        Ok(())
    }

    /// Fails if the disk lacks space for all members, which would otherwise report that only in
    /// their own logs.
    fn check_disk_space(&self) -> Result<()> {
        let is_new = |member: &&LocalMemberConfig| {
            self.data_dir(member).is_ok_and(|data_dir| !data_dir.store().exists())
        };
        let per_member = synod_member::MemberOptions::new(&self.directory).replica.segment_bytes;
        let needed = self.members.iter().filter(is_new).map(|_| u64::from(per_member)).sum();
        if synod_sys::file::has_free_space(&self.directory, needed) {
            return Ok(());
        }
        Err(start_failure::from_open_error(OpenMemberError::DiskFull {
            path: self.directory.clone(),
            needed,
        }))
    }

    /// Connects to the first member that serves clients, which takes a quorum.
    pub async fn connect(&self, tasks: &Tasks) -> Result<StoreAndCluster> {
        let members = self.members.iter().map(|member| loopback_address(member.native_port));
        let mut options = synod_remote::RemoteOptions::new(members);
        options.security = RemoteSecurity::Tls(self.tls()?);
        options.tasks = tasks.child();
        options.timeout = RECONNECT_TIMEOUT;
        RemoteStore::connect(options).await.map(into_handles).map_err(|error| {
            let message = format!(
                "the members on this machine cannot be used, and nothing was started: {error}; \
                 see their logs in {}",
                self.directory.display()
            );
            Failure::new(FailureKind::Unreachable, message).into()
        })
    }

    /// Returns a TLS configuration that authenticates as the first member.
    pub fn tls(&self) -> Result<Arc<ClientConfig>> {
        member_tls_config(&self.data_dir(&self.members[0])?)
    }

    /// Stops all members. Their supervisors must have stopped first.
    pub async fn stop(self) -> Result<()> {
        let members = self.members.iter().map(|member| self.system_process(member));
        let members = members.collect::<Result<Vec<_>>>()?;
        // Stop them concurrently, since no leadership transfer is needed.
        let stopped = join_all(members.into_iter().map(SystemProcess::stop)).await;
        let stopped: io::Result<()> = stopped.into_iter().collect();
        stopped.context("failed to stop a local member")
    }

    /// Returns the members' admin sockets.
    pub fn sockets(&self) -> Vec<PathBuf> {
        let directories = self.members.iter().filter_map(|member| self.data_dir(member).ok());
        directories.map(|directory| directory.socket()).collect()
    }

    /// Returns each member's most recent process.
    pub fn processes(&self) -> Result<Vec<Process>> {
        let mut processes = Vec::new();
        for member in &self.members {
            processes.extend(self.system_process(member)?.process()?);
        }
        Ok(processes)
    }

    fn system_process(&self, member: &LocalMemberConfig) -> Result<SystemProcess> {
        let text = |path: &Path| {
            path.to_str().map(str::to_owned).context("the data directory's path is not valid UTF-8")
        };
        let data_dir = self.data_dir(member)?;
        let credentials = text(&credentials_file(&data_dir))?;
        let flags = [
            ("--name", member.name.clone()),
            ("--listen-client", loopback_address(member.client_port)),
            ("--listen-native", loopback_address(member.native_port)),
            ("--listen-peer", loopback_address(member.peer_port)),
            ("--initial-cluster", self.initial_cluster()),
            ("--initial-cluster-token", self.token()),
            ("--client-cert", credentials.clone()),
            ("--client-key", credentials),
            ("--client-ca", text(&self.authority_file())?),
        ];
        let mut args = vec!["--data-dir".into(), text(data_dir.path())?, "server".into()];
        args.extend(flags.into_iter().flat_map(|(flag, value)| [flag.into(), value]));
        Ok(SystemProcess::new(&member.name, self.directory.join(&member.name), args))
    }

    /// Creates the cluster's CA and a certificate for each member.
    fn issue_certificates(&self) -> Result<()> {
        let cluster = InitialCluster::parse(&self.token(), &self.initial_cluster())?;
        let first = cluster.bootstrap_config(&self.members[0].name)?.identity();
        let authority = ClusterCa::create(first.cluster)?;
        for member in &self.members {
            let identity = cluster.bootstrap_config(&member.name)?.identity();
            let key = MemberKey::create()?;
            let hosts = [Ipv4Addr::LOCALHOST.to_string()];
            let certificates = authority.issue(identity.member, &key.request()?, &hosts)?;
            let data_dir = self.data_dir(member)?;
            data_dir.create()?;
            key.with_certificates(certificates)?.save(&credentials_file(&data_dir))?;
        }
        Ok(authority.save(&self.authority_file())?)
    }

    fn authority_file(&self) -> PathBuf {
        self.directory.join("authority.pem")
    }

    fn data_dir(&self, member: &LocalMemberConfig) -> Result<DataDir> {
        DataDir::resolve(Some(self.directory.join(&member.name).join("data")))
    }

    fn initial_cluster(&self) -> String {
        let members = self.members.iter();
        let members = members
            .map(|member| format!("{}=http://{}", member.name, loopback_address(member.peer_port)));
        members.collect::<Vec<_>>().join(",")
    }

    /// Returns a token that distinguishes this cluster from others that used the same ports.
    fn token(&self) -> String {
        self.directory.display().to_string()
    }
}

fn loopback_address(port: u16) -> String {
    format!("{}:{port}", Ipv4Addr::LOCALHOST)
}

fn choose_ports(size: u8) -> io::Result<Vec<LocalMemberConfig>> {
    // Keep each listener open until all ports are chosen, so that no port is chosen twice.
    let mut listeners = Vec::new();
    let mut free_port = || {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let port = listener.local_addr()?.port();
        listeners.push(listener);
        io::Result::Ok(port)
    };
    let member = |number| {
        let name = format!("n{number}");
        Ok(LocalMemberConfig {
            name,
            client_port: free_port()?,
            native_port: free_port()?,
            peer_port: free_port()?,
        })
    };
    (1..=size).map(member).collect()
}
