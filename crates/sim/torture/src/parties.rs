//! What members need to run PBFT: their keys, their roster, and a client's key.

use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_crypto::ed25519::SigningKey;
use synod_pbft::{AccessLevel, EpochChain, Roster, RosterClient, RosterMember, Signer};
use synod_pbft_client::{PbftClientOptions, PbftClusterStatus, status, write_roster};

/// The fewest of which one may fail.
pub(crate) const PARTIES: usize = 4;

/// How long a member may take to say how it stands.
const PATIENCE: Duration = Duration::from_millis(800);

pub(crate) struct Parties {
    folder: PathBuf,
    epochs: EpochChain,
    client: SigningKey,
}

/// A member's name and addresses.
pub(crate) struct Founder {
    pub(crate) name: String,
    pub(crate) peer: String,
    pub(crate) native: String,
}

impl Parties {
    /// Writes keys and roster into `folder`. The members may write too, for their etcd fronts.
    pub(crate) fn found(folder: &Path, founders: Vec<Founder>) -> anyhow::Result<Self> {
        let writer =
            |name: &str, key| RosterClient { name: name.into(), key, access: AccessLevel::Write };
        let client = SigningKey::generate()?;
        let (mut members, mut clients) =
            (vec![], vec![writer("load", Signer::public_key(&client))]);
        for Founder { name, peer, native } in founders {
            let secret = SigningKey::generate()?;
            secret.write_new(&key_file(folder, &name))?;
            let (id, key) = (RosterMember::id_of(&name), Signer::public_key(&secret));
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
        std::fs::write(roster_file(folder), write_roster(&epochs))?;
        Ok(Self { folder: folder.to_owned(), epochs, client })
    }

    /// Tells `synod server` which party it is.
    pub(crate) fn introduce(&self, name: &str, command: &mut std::process::Command) {
        command.args(["--consensus", "pbft", "--roster"]).arg(roster_file(&self.folder));
        command.arg("--signing-key").arg(key_file(&self.folder, name));
    }

    pub(crate) fn client(&self) -> PbftClientOptions {
        PbftClientOptions::new(self.epochs.clone(), self.client.clone())
    }

    /// The members stand in the order of their places, since that is the order of their names.
    pub(crate) async fn survey(&self) -> PbftClusterStatus {
        cluster_status(self.epochs.clone(), PATIENCE).await
    }

    /// The place of the member that most take for the primary.
    pub(crate) async fn primary(&self) -> Option<usize> {
        let members = self.survey().await.members;
        let overviews: Vec<_> = members.iter().flat_map(|(_, overview)| overview).collect();
        let votes =
            |at: &usize| overviews.iter().filter(|it| it.primary == members[*at].0.id).count();
        (0..members.len()).filter(|at| votes(at) > 0).max_by_key(votes)
    }
}

fn roster_file(folder: &Path) -> PathBuf {
    folder.join("roster.toml")
}

fn key_file(folder: &Path, name: &str) -> PathBuf {
    folder.join(format!("{name}.key"))
}
