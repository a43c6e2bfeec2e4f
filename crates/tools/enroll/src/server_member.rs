//! The `synod server` process of a server. It outlives the daemon, so that restarting the daemon
//! causes no election.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use synod_admission::{ServerGrant, peer_url};
use synod_agent::SystemProcess;
use synod_crypto::{ClusterCa, MemberIdentity};
use synod_datadir::DataDir;
use synod_datadir::credentials::{authority_file, credentials_file};
use synod_member::StoreIdentity;
use synod_peers::NodeSettings;
use synod_sys::file::{Durability, replace, sync_directory};
use synod_task::{TaskKind, Tasks};

const TOKEN_FILE: &str = "join.token";
const PEERS_FILE: &str = "join.peers";
/// Identifies the executable of the running process.
const PROGRAM_FILE: &str = "program";

#[derive(Clone, Debug)]
pub struct ServerMember {
    directory: PathBuf,
    data_dir: DataDir,
}

impl ServerMember {
    pub fn new(node_dir: &DataDir) -> Result<Self> {
        let directory = NodeSettings::directory(node_dir.path()).join("member");
        Ok(Self { data_dir: DataDir::resolve(Some(directory.join("data")))?, directory })
    }

    /// Returns `None` unless `node_dir` is a server's.
    pub fn find(node_dir: &DataDir) -> Result<Option<Self>> {
        Ok(Some(Self::new(node_dir)?).filter(|member| member.data_dir.path().exists()))
    }

    #[must_use]
    pub fn data_dir(&self) -> &DataDir {
        &self.data_dir
    }

    #[must_use]
    pub fn log_directory(&self) -> PathBuf {
        self.directory.join("logs")
    }

    pub(crate) fn native_socket(&self) -> PathBuf {
        self.data_dir.path().join("native.sock")
    }

    /// Certifies the closed embedded store of `node_dir`, and moves it here.
    pub(crate) fn take_store(
        &self,
        node_dir: &DataDir,
        StoreIdentity { cluster, member }: StoreIdentity,
        host: &str,
    ) -> Result<()> {
        self.create()?;
        let authority = ClusterCa::create(cluster)?;
        let credentials = authority.credentials(MemberIdentity { cluster, member }, &[host.into()]);
        credentials?.save(&credentials_file(&self.data_dir))?;
        authority.save(&authority_file(&self.data_dir))?;
        let (from, to) = (node_dir.store(), self.data_dir.store());
        fs::rename(&from, &to)
            .with_context(|| format!("cannot move {} to {}", from.display(), to.display()))?;
        sync_directory(self.data_dir.path())?;
        Ok(sync_directory(node_dir.path())?)
    }

    /// Saves the files with which the member joins the store at its first start.
    pub(crate) fn prepare_join(&self, grant: &ServerGrant) -> Result<()> {
        self.create()?;
        ClusterCa::from_pem(&grant.member_authority)?.save(&authority_file(&self.data_dir))?;
        self.write(TOKEN_FILE, &grant.member_token)?;
        self.write(PEERS_FILE, &grant.peer_urls.join(","))
    }

    /// Adopts or starts the process, and restarts it until `tasks` is cancelled. A process of
    /// another executable is replaced.
    pub(crate) async fn supervise(&self, settings: &NodeSettings, tasks: &Tasks) -> Result<()> {
        let file = fs::metadata("/proc/self/exe")?;
        let program = format!("{}:{}.{}", file.ino(), file.mtime(), file.mtime_nsec());
        if fs::read_to_string(self.directory.join(PROGRAM_FILE)).ok().as_ref() != Some(&program) {
            self.stop().await?;
            self.write(PROGRAM_FILE, &program)?;
        }
        let process = self.process(self.args(settings)?);
        tasks.spawn(TaskKind::long_running("member-keeper"), process.supervise());
        Ok(())
    }

    /// Stops the process. The daemon must have stopped first.
    pub async fn stop(&self) -> Result<()> {
        self.process(Vec::new()).stop().await.context("failed to stop this server's member")
    }

    fn process(&self, args: Vec<String>) -> SystemProcess {
        SystemProcess::new("member", self.directory.clone(), args)
    }

    fn args(&self, settings: &NodeSettings) -> Result<Vec<String>> {
        let text = |path: &Path| {
            path.to_str().map(str::to_owned).context("the data directory's path is not valid UTF-8")
        };
        let peer = settings.address.peer_port.zip(peer_url(&settings.address));
        let (port, url) = peer.context("this server's settings have no peer port")?;
        let mut flags = vec![
            ("--name", settings.name.clone()),
            ("--native-socket", text(&self.native_socket())?),
            ("--listen-peer", SocketAddr::new(settings.listen, port).to_string()),
            ("--advertise-peer", url),
        ];
        // Without these flags, an empty directory would become a new cluster.
        if synod_member::identity(&self.data_dir.store())?.is_none() {
            let peers = DataDir::read_trusted(&self.directory.join(PEERS_FILE))?;
            let peers = peers.with_context(|| {
                format!(
                    "this server's store is missing from {}; remove the node, run `synod cluster \
                     leave --force`, and join again",
                    self.data_dir.store().display()
                )
            })?;
            flags.push(("--join", peers));
            flags.push(("--token-file", text(&self.directory.join(TOKEN_FILE))?));
        }
        let mut args = vec!["--data-dir".into(), text(self.data_dir.path())?, "server".into()];
        args.extend(flags.into_iter().flat_map(|(flag, value)| [flag.into(), value]));
        Ok(args)
    }

    fn create(&self) -> Result<()> {
        self.data_dir.create()?;
        // These are the directories up to the node's own.
        Ok(self.directory.ancestors().take(3).try_for_each(sync_directory)?)
    }

    fn write(&self, name: &str, text: &str) -> Result<()> {
        let path = self.directory.join(name);
        replace(&path, text.as_bytes(), Durability::Durable)
            .with_context(|| format!("cannot write {}", path.display()))
    }
}
