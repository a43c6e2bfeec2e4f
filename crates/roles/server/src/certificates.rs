//! Reloads a running member's certificates, and tracks their expiry.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Result, ensure};
use synod_crypto::{
    ClusterCa, HostCredentials, MemberCredentials, ca_expiry, chain_expiry, sha256,
};
use synod_datadir::DataDir;
use synod_datadir::credentials::credentials_file;
use synod_member::Member;
use synod_net::PeerSecurity;
use synod_store::CertificateExpiry;

use crate::config::MemberConfig;
use crate::fronts::ServerFronts;
use crate::identity::authority_file;

/// Files that are replaced together or not at all.
#[derive(Clone, Debug)]
enum CertificateFiles {
    Client {
        certificate: PathBuf,
        key: PathBuf,
        ca: Option<PathBuf>,
    },
    /// Issued by the cluster's own authority.
    Member(PathBuf),
    Peer {
        certificate: PathBuf,
        key: PathBuf,
        ca: PathBuf,
    },
}

/// The certificates in use. Clones share their state.
#[derive(Clone)]
pub(crate) struct ServerCertificates {
    file_sets: Arc<[CertificateFiles]>,
    data_dir: DataDir,
    /// The expiry time of the last successfully loaded certificate, by purpose.
    expiries: Arc<Mutex<BTreeMap<&'static str, u64>>>,
}

impl ServerCertificates {
    /// Tracks the certificates that the member has just started with.
    pub(crate) fn new(config: &MemberConfig, data_dir: &DataDir) -> Self {
        let client = config.client_tls.clone().map(|tls| CertificateFiles::Client {
            certificate: tls.certificate,
            key: tls.key,
            ca: tls.client_ca,
        });
        let member_files = Some(credentials_file(data_dir))
            .filter(|file| file.exists())
            .map(CertificateFiles::Member);
        let peer = config.peer_tls.clone().map(|tls| CertificateFiles::Peer {
            certificate: tls.certificate,
            key: tls.key,
            ca: tls.ca,
        });
        let file_sets = client.into_iter().chain(member_files.or(peer)).collect();
        let certificates = Self { file_sets, data_dir: data_dir.clone(), expiries: Arc::default() };
        certificates.file_sets.iter().for_each(|set| certificates.record_expiries(set));
        certificates
    }

    pub(crate) fn expiries(&self) -> Vec<CertificateExpiry> {
        // The operator's certificate and key files take effect without a reload, so read their
        // expiry again.
        let auto_reloaded =
            self.file_sets.iter().filter(|set| !matches!(set, CertificateFiles::Member(_)));
        auto_reloaded.for_each(|set| self.record_chain_expiry(set));
        let to_expiry = |(purpose, expires_at): (&&str, &u64)| CertificateExpiry {
            purpose: (*purpose).to_owned(),
            expires_at: *expires_at,
        };
        self.lock_expiries().iter().map(to_expiry).collect()
    }

    /// Reloads all files and logs each result. Open connections are unaffected.
    pub(crate) fn reload(&self, fronts: &ServerFronts, member: Option<&Member>) {
        let mut outcomes = Vec::new();
        for set in self.file_sets.iter() {
            let outcome = set.reload(fronts, member);
            if outcome.is_ok() {
                self.record_expiries(set);
            }
            outcomes.push((set.display_paths(), outcome));
        }
        let authority = authority_file(&self.data_dir);
        if let Some(member) = member.filter(|_| authority.exists()) {
            let outcome = reload_authority(member, &self.data_dir);
            outcomes.push((authority.display().to_string(), outcome));
        }
        if outcomes.is_empty() {
            tracing::info!("nothing to reload: this member has no certificates");
        }
        for (files, outcome) in outcomes {
            match outcome {
                Ok(()) => tracing::info!(files, "reloaded"),
                Err(error) => {
                    let reason = format!("{error:#}");
                    tracing::error!(files, reason, "not reloaded; the old ones stay in force");
                }
            }
        }
    }

    fn record_expiries(&self, set: &CertificateFiles) {
        self.record_chain_expiry(set);
        let authorities = match set {
            CertificateFiles::Client { ca, .. } => ca.as_ref().map(|ca| ("client CA", ca)),
            CertificateFiles::Member(_) => None,
            CertificateFiles::Peer { ca, .. } => Some(("peer CA", ca)),
        };
        if let Some((purpose, file)) = authorities
            && let Ok(expires_at) = ca_expiry(file)
        {
            self.lock_expiries().insert(purpose, expires_at);
        }
    }

    /// Records the expiry of the certificate chain. Invalid files are not in use, and are ignored.
    fn record_chain_expiry(&self, set: &CertificateFiles) {
        let (purpose, expires_at) = match set {
            CertificateFiles::Client { certificate, key, .. } => {
                ("client certificate", chain_expiry(certificate, key))
            }
            CertificateFiles::Member(file) => ("member certificate", chain_expiry(file, file)),
            CertificateFiles::Peer { certificate, key, .. } => {
                ("peer certificate", chain_expiry(certificate, key))
            }
        };
        if let Ok(expires_at) = expires_at {
            self.lock_expiries().insert(purpose, expires_at);
        }
    }

    fn lock_expiries(&self) -> MutexGuard<'_, BTreeMap<&'static str, u64>> {
        self.expiries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CertificateFiles {
    fn reload(&self, fronts: &ServerFronts, member: Option<&Member>) -> Result<()> {
        let security = match self {
            Self::Client { .. } => return fronts.reload(),
            Self::Member(file) => {
                PeerSecurity::MemberCertificates(Arc::new(MemberCredentials::load(file)?))
            }
            Self::Peer { certificate, key, ca } => {
                PeerSecurity::HostCertificates(HostCredentials::open(certificate, key, ca)?)
            }
        };
        Ok(member.map_or(Ok(()), |member| member.renew_certificates(security))?)
    }

    fn display_paths(&self) -> String {
        let files = match self {
            Self::Client { certificate, key, ca } => {
                [certificate, key].into_iter().chain(ca).collect()
            }
            Self::Member(file) => vec![file],
            Self::Peer { certificate, key, ca } => vec![certificate, key, ca],
        };
        files.iter().map(|file| file.display().to_string()).collect::<Vec<_>>().join(", ")
    }
}

/// Reloads the authority, which must be the issuer of this member's certificate. Peers would reject
/// certificates from any other.
fn reload_authority(member: &Member, data_dir: &DataDir) -> Result<()> {
    let authority = ClusterCa::load(&authority_file(data_dir))?;
    let credentials = MemberCredentials::load(&credentials_file(data_dir))?;
    let is_trusted = authority.digest() == sha256(credentials.authority_certificate());
    ensure!(is_trusted, "it is not the authority of this cluster");
    member.set_authority(authority);
    Ok(())
}
