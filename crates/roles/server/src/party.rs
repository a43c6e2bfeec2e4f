//! `synod server --consensus pbft`: one party's member of a store whose members may lie.
//!
//! The roster says who the member is and where it listens. Its native port takes only signed requests, so
//! it needs no certificates, and is open before there is a quorum.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use synod_crypto::ed25519::SigningKey;
use synod_datadir::{DataDir, start_failure};
use synod_member::party::{PbftMember, PbftMemberOptions};
use synod_operation::Failure;
use synod_party::PbftService as _;
use synod_pbft::{EpochChain, PublicKey, Roster, RosterMember};
use synod_task::Tasks;

use crate::config::{Config, Listen, usage};
use crate::fronts::{Fronts, bind};

/// Who the member is, and where it listens for members and for clients with keys.
#[derive(Debug)]
pub struct Party {
    pub name: String,
    epochs: EpochChain,
    key: SigningKey,
    listen_peer: SocketAddr,
    listen_native: Vec<Listen>,
}

/// Addresses from the command line, which go before the roster's.
#[derive(Clone, Copy, Debug)]
pub struct Given<'a> {
    pub peer: Option<&'a str>,
    pub native: Option<&'a str>,
}

impl Party {
    pub fn read(roster: &Path, key_file: &Path, given: Given<'_>) -> Result<Self, Failure> {
        let epochs = synod_pbft_client::read_roster(roster).map_err(explained)?;
        let key = read_key(key_file)?;
        let public = PublicKey(key.public_key());
        let Some(RosterMember { name, peer_address, client_address, .. }) =
            epochs.current().roster.member_by_key(public)
        else {
            return Err(usage(format!(
                "{} lists no member with the key in {} ({public}); if the member was added or given this \
                 key later, start it with the file that `synod roster export` writes",
                roster.display(),
                key_file.display()
            )));
        };
        let listen =
            |given: Option<&str>, listed| given.map_or_else(|| listen_at(listed), Listen::parse);
        let listen_peer = listen(given.peer, peer_address)?.address;
        let listen_native = vec![listen(given.native, client_address)?];
        Ok(Self { name: name.clone(), epochs, key, listen_peer, listen_native })
    }

    /// Opens the member, and serves its native port below `clients`.
    pub(crate) async fn open(
        self,
        config: &Config,
        data_dir: &DataDir,
        fronts: &Fronts,
        (tasks, clients): (&Tasks, &Tasks),
    ) -> Result<PbftMember> {
        let listeners = bind(&self.listen_native, None).await?;
        let in_file = self.epochs.current().roster.clone();
        let mut options =
            PbftMemberOptions::new(data_dir.pbft(), self.key, self.epochs, self.listen_peer);
        options.client_urls.clone_from(&config.advertise_client);
        options.tasks = tasks.child();
        let member = PbftMember::open(options).map_err(start_failure::from_open_error)?;
        let identity = member.identity();
        tracing::info!(name = self.name, member = %identity.member, cluster = %identity.cluster, "up");
        let (store, cluster) = (Arc::new(member.store()), Arc::new(member.cluster()));
        fronts.serve_native(
            listeners,
            synod_native::NativeFront::for_pbft(store, cluster, clients).await?,
        );
        // A member that cannot answer has stopped, which the caller reports.
        let overview = member.cluster().overview().await;
        if let Ok((_, epochs)) = overview {
            log_roster(&self.name, &in_file, &epochs.current().roster);
        }
        Ok(member)
    }
}

/// Other lines of the log name peers by their ids alone.
fn log_roster(name: &str, in_file: &Roster, newest: &Roster) {
    let ids: Vec<String> =
        newest.members().iter().map(|it| format!("{}={}", it.name, it.id)).collect();
    let members = ids.join(" ");
    tracing::info!(members, "the ids of the members");
    let addresses = |roster: &Roster| {
        let member = roster.members().iter().find(|member| member.name == name)?;
        Some(format!("peer {}, client {}", member.peer_address, member.client_address))
    };
    if let (Some(old), Some(new)) = (addresses(in_file), addresses(newest))
        && old != new
    {
        tracing::warn!(
            "the roster file lists this member at {old}, but others now look for it at {new}; write \
             the file anew with `synod roster export FILE`, and restart the member"
        );
    }
}

pub(crate) fn read_key(file: &Path) -> Result<SigningKey, Failure> {
    SigningKey::read(file).map_err(explained)
}

fn explained(error: impl std::error::Error + Send + Sync + 'static) -> Failure {
    usage(format!("{:#}", anyhow::Error::new(error)))
}

/// Where to listen so as to be reached at `host:port`. A name or a public address need not be one of this
/// machine's own, so only a loopback address is taken as it is.
fn listen_at(listed: &str) -> Result<Listen, Failure> {
    let split = listed.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) =
        split.ok_or_else(|| usage(format!("{listed:?} in the roster is no host:port")))?;
    let ip = match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) if ip.is_loopback() => ip,
        Ok(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
        Err(_) if host == "localhost" => Ipv4Addr::LOCALHOST.into(),
        Ok(IpAddr::V4(_)) | Err(_) => Ipv4Addr::UNSPECIFIED.into(),
    };
    Ok(Listen { address: SocketAddr::new(ip, port), is_tls: false })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_listens_beyond_loopback_only_if_the_roster_lists_it_there() {
        for (listed, listened) in [
            ("127.0.0.2:7001", "127.0.0.2:7001"),
            ("localhost:7001", "127.0.0.1:7001"),
            ("[::1]:7001", "[::1]:7001"),
            ("192.0.2.1:7001", "0.0.0.0:7001"),
            ("store.example.org:7001", "0.0.0.0:7001"),
            ("[2001:db8::1]:7001", "[::]:7001"),
        ] {
            assert_eq!(listen_at(listed).expect("it is one").address.to_string(), listened);
        }
        assert!(listen_at("store.example.org").is_err());
    }
}
