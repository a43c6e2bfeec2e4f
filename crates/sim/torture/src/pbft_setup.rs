//! Creates the member keys, client key and roster of a PBFT cluster.

use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_crypto::ed25519::SigningKey;
use synod_pbft::{AccessLevel, EpochChain, Roster, RosterClient, RosterMember, Signer};
use synod_pbft_client::{PbftClientOptions, PbftClusterStatus, cluster_status, write_roster};

/// The smallest cluster that tolerates one faulty member.
pub(crate) const PBFT_MEMBERS: usize = 4;

const STATUS_TIMEOUT: Duration = Duration::from_millis(800);

pub(crate) struct PbftSetup {
    dir: PathBuf,
    epochs: EpochChain,
    client_key: SigningKey,
}

/// A member's name and addresses.
pub(crate) struct InitialMember {
    pub(crate) name: String,
    pub(crate) peer: String,
    pub(crate) native: String,
}

impl PbftSetup {
    /// Writes the keys and the roster into `dir`. Members also get write access as clients, which
    /// their etcd fronts need.
    pub(crate) fn create(dir: &Path, initial_members: Vec<InitialMember>) -> anyhow::Result<Self> {
        let writer =
            |name: &str, key| RosterClient { name: name.into(), key, access: AccessLevel::Write };
        let client_key = SigningKey::generate()?;
        let (mut members, mut clients) =
            (vec![], vec![writer("load", Signer::public_key(&client_key))]);
        for InitialMember { name, peer, native } in initial_members {
            let member_key = SigningKey::generate()?;
            member_key.write_new(&key_file(dir, &name))?;
            let (id, key) = (RosterMember::id_of(&name), Signer::public_key(&member_key));
            clients.push(writer(&name, key));
            let operator = String::new();
            members.push(RosterMember {
                id,
                name,
                key,
                peer_address: peer,
                client_address: native,
                operator,
            });
        }
        let epochs = EpochChain::new(Roster::new("torture".into(), members, clients)?);
        std::fs::write(roster_file(dir), write_roster(&epochs))?;
        Ok(Self { dir: dir.to_owned(), epochs, client_key })
    }

    /// Adds the roster and signing key of member `name` to a `synod server` command.
    pub(crate) fn add_server_args(&self, name: &str, command: &mut std::process::Command) {
        command.args(["--consensus", "pbft", "--roster"]).arg(roster_file(&self.dir));
        command.arg("--signing-key").arg(key_file(&self.dir, name));
    }

    pub(crate) fn client_options(&self) -> PbftClientOptions {
        PbftClientOptions::new(self.epochs.clone(), self.client_key.clone())
    }

    /// Polls all members. The result is sorted by name, which matches their indexes.
    pub(crate) async fn poll_members(&self) -> PbftClusterStatus {
        cluster_status(self.epochs.clone(), STATUS_TIMEOUT).await
    }

    /// Returns the index of the member that most members report as primary.
    pub(crate) async fn primary(&self) -> Option<usize> {
        let members = self.poll_members().await.members;
        let overviews: Vec<_> = members.iter().flat_map(|(_, overview)| overview).collect();
        let votes = |index: &usize| {
            overviews.iter().filter(|it| it.primary == members[*index].0.id).count()
        };
        (0..members.len()).filter(|index| votes(index) > 0).max_by_key(votes)
    }
}

fn roster_file(dir: &Path) -> PathBuf {
    dir.join("roster.toml")
}

fn key_file(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!("{name}.key"))
}
