//! `synod server --consensus pbft`: one member of a Byzantine fault-tolerant store.
//!
//! The roster defines the member's identity and addresses. Its native port accepts only signed
//! requests, so it needs no certificates, and opens before there is a quorum.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use synod_crypto::ed25519::SigningKey;
use synod_datadir::{DataDir, start_failure};
use synod_member::pbft::{PbftMember, PbftMemberOptions};
use synod_operation::Failure;
use synod_party::PbftService as _;
use synod_pbft::{EpochChain, PublicKey, Roster, RosterMember};
use synod_task::Tasks;

use crate::config::{ListenAddress, MemberConfig, usage_error};
use crate::fronts::{ServerFronts, bind};

/// A PBFT member's identity, roster and listen addresses.
#[derive(Debug)]
pub struct PbftServerConfig {
    pub name: String,
    epochs: EpochChain,
    key: SigningKey,
    listen_peer: SocketAddr,
    listen_native: Vec<ListenAddress>,
}

/// Listen addresses from the command line, which override the roster's.
#[derive(Clone, Copy, Debug)]
pub struct ListenOverrides<'a> {
    pub peer: Option<&'a str>,
    pub native: Option<&'a str>,
}

impl PbftServerConfig {
    pub fn read(
        roster: &Path,
        key_file: &Path,
        overrides: ListenOverrides<'_>,
    ) -> Result<Self, Failure> {
        let epochs = synod_pbft_client::read_roster(roster).map_err(to_usage_error)?;
        let key = read_key(key_file)?;
        let public = PublicKey(key.public_key());
        let Some(RosterMember { name, peer_address, client_address, .. }) =
            epochs.current().roster.member_by_key(public)
        else {
            return Err(usage_error(format!(
                "{} lists no member with the key in {} ({public}); if the member was added or given this \
                 key later, start it with the file that `synod roster export` writes",
                roster.display(),
                key_file.display()
            )));
        };
        let listen = |overrides: Option<&str>, roster_address| {
            overrides.map_or_else(|| listen_address(roster_address), ListenAddress::parse)
        };
        let listen_peer = listen(overrides.peer, peer_address)?.address;
        let listen_native = vec![listen(overrides.native, client_address)?];
        Ok(Self { name: name.clone(), epochs, key, listen_peer, listen_native })
    }

    /// Opens the member, and serves its native port under `client_tasks`.
    pub(crate) async fn open(
        self,
        config: &MemberConfig,
        data_dir: &DataDir,
        fronts: &ServerFronts,
        (tasks, client_tasks): (&Tasks, &Tasks),
    ) -> Result<PbftMember> {
        let listeners = bind(&self.listen_native, None).await?;
        let file_roster = self.epochs.current().roster.clone();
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
            synod_native::NativeFront::for_pbft(store, cluster, client_tasks).await?,
        );
        // An error means that the member has stopped, which the caller reports.
        let overview = member.cluster().overview().await;
        if let Ok((_, epochs)) = overview {
            log_roster(&self.name, &file_roster, &epochs.current().roster);
        }
        Ok(member)
    }
}

/// Logs the members' names and ids, since other log lines show only ids. Warns if this member's
/// addresses in the file are outdated.
fn log_roster(name: &str, file_roster: &Roster, newest: &Roster) {
    let ids: Vec<String> =
        newest.members().iter().map(|member| format!("{}={}", member.name, member.id)).collect();
    let members = ids.join(" ");
    tracing::info!(members, "the ids of the members");
    let addresses = |roster: &Roster| {
        let member = roster.members().iter().find(|member| member.name == name)?;
        Some(format!("peer {}, client {}", member.peer_address, member.client_address))
    };
    if let (Some(old), Some(new)) = (addresses(file_roster), addresses(newest))
        && old != new
    {
        tracing::warn!(
            "the roster file lists this member at {old}, but others now look for it at {new}; \
             rewrite the file with `synod roster export FILE`, and restart the member"
        );
    }
}

pub(crate) fn read_key(file: &Path) -> Result<SigningKey, Failure> {
    SigningKey::read(file).map_err(to_usage_error)
}

fn to_usage_error(error: impl std::error::Error + Send + Sync + 'static) -> Failure {
    usage_error(format!("{:#}", anyhow::Error::new(error)))
}

/// Returns the listen address for a roster's `host:port`. A name or public address may not be
/// local, so any non-loopback host becomes the wildcard address.
fn listen_address(roster_address: &str) -> Result<ListenAddress, Failure> {
    let split =
        roster_address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = split.ok_or_else(|| {
        usage_error(format!("{roster_address:?} in the roster is not a valid host:port"))
    })?;
    let ip = match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) if ip.is_loopback() => ip,
        Ok(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
        Err(_) if host == "localhost" => Ipv4Addr::LOCALHOST.into(),
        Ok(IpAddr::V4(_)) | Err(_) => Ipv4Addr::UNSPECIFIED.into(),
    };
    Ok(ListenAddress { address: SocketAddr::new(ip, port), is_tls: false })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_wildcard_only_for_non_loopback_hosts() {
        for (roster_address, expected) in [
            ("127.0.0.2:7001", "127.0.0.2:7001"),
            ("localhost:7001", "127.0.0.1:7001"),
            ("[::1]:7001", "[::1]:7001"),
            ("192.0.2.1:7001", "0.0.0.0:7001"),
            ("store.example.org:7001", "0.0.0.0:7001"),
            ("[2001:db8::1]:7001", "[::]:7001"),
        ] {
            assert_eq!(
                listen_address(roster_address).expect("valid address").address.to_string(),
                expected
            );
        }
        assert!(listen_address("store.example.org").is_err());
    }
}
