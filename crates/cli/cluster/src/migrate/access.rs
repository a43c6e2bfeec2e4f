//! The TLS and authentication flags of the source and target clusters.

use std::path::PathBuf;

use clap::Args;
use synod_datadir::access::ClusterAccess;

/// Access to the source. The flags are etcdctl's, prefixed with `source-`.
#[derive(Debug, Args)]
pub(super) struct SourceAccess {
    /// Connect to the source with TLS and verify it against this CA certificate (PEM)
    #[arg(long, value_name = "FILE")]
    source_cacert: Option<PathBuf>,

    /// The client certificate to present to the source (PEM)
    #[arg(long, value_name = "FILE", requires_all = ["source_key", "source_cacert"])]
    source_cert: Option<PathBuf>,

    /// The private key of --source-cert
    #[arg(long, value_name = "FILE", requires = "source_cert")]
    source_key: Option<PathBuf>,

    /// Authenticate to the source as this user, who must be able to read all keys to copy; for
    /// ZooKeeper, a digest user
    #[arg(long, value_name = "NAME", requires = "source_password_file")]
    source_user: Option<String>,

    /// The file that contains the password of --source-user
    #[arg(long, value_name = "FILE", requires = "source_user")]
    source_password_file: Option<PathBuf>,

    /// The file that contains a Consul token that can read all keys to copy
    #[arg(long, value_name = "FILE")]
    pub(super) source_token_file: Option<PathBuf>,
}

/// Access to the target cluster, which has no users yet.
#[derive(Debug, Args)]
pub(super) struct TargetAccess {
    /// Connect to the target with TLS and verify it against this CA certificate (PEM)
    #[arg(long, value_name = "FILE")]
    to_cacert: Option<PathBuf>,

    /// The client certificate to present to the target (PEM)
    #[arg(long, value_name = "FILE", requires_all = ["to_key", "to_cacert"])]
    to_cert: Option<PathBuf>,

    /// The private key of --to-cert
    #[arg(long, value_name = "FILE", requires = "to_cert")]
    to_key: Option<PathBuf>,

    /// The file that contains a token for the target's Consul API
    #[arg(long, value_name = "FILE")]
    pub(super) to_token_file: Option<PathBuf>,
}

impl SourceAccess {
    pub(super) fn access(&self) -> ClusterAccess {
        ClusterAccess {
            cacert: self.source_cacert.clone(),
            cert: self.source_cert.clone().zip(self.source_key.clone()),
            user: self.source_user.clone().zip(self.source_password_file.clone()),
        }
    }
}

impl TargetAccess {
    pub(super) fn access(&self) -> ClusterAccess {
        let cert = self.to_cert.clone().zip(self.to_key.clone());
        ClusterAccess { cacert: self.to_cacert.clone(), cert, user: None }
    }
}
