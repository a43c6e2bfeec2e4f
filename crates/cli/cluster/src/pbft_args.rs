//! The roster and signing key flags of PBFT commands, and their error messages.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use synod_client::roster::{poll_members, read_roster};
use synod_crypto::ed25519::{KeyFileError, SigningKey};
use synod_operation::{Failure, FailureKind};
use synod_pbft::{EpochChain, PbftRequestError};
use synod_pbft_client::{
    FOUNDING_ROSTER_MISMATCH, PbftClient, PbftClientOptions, PbftClusterStatus,
};
use synod_store::Error as StoreError;

/// Bounds reads from an endless file such as a device. A receipt holds a response of at most 4 MiB,
/// encoded as text.
const PROOF_BYTES_MAX: u64 = 64 << 20;

#[derive(Clone, Debug, Args)]
pub(crate) struct RosterFileArgs {
    /// The cluster's roster, which lists the members and their public keys
    #[arg(long, global = true, env = "SYNOD_ROSTER", value_name = "FILE")]
    roster: Option<PathBuf>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct SigningArgs {
    /// The key that signs requests, from `synod keygen`; the roster must list it
    #[arg(long, global = true, env = "SYNOD_SIGNING_KEY", value_name = "FILE")]
    signing_key: Option<PathBuf>,

    /// The time to wait for the members to agree on a request
    #[arg(long, global = true, default_value = "30s", value_parser = humantime::parse_duration, value_name = "TIME")]
    pub(crate) wait: Duration,
}

impl RosterFileArgs {
    pub(crate) fn path(&self) -> Result<&Path, Failure> {
        let message = "name the cluster's roster with --roster FILE or SYNOD_ROSTER";
        self.roster.as_deref().ok_or_else(|| Failure::new(FailureKind::Usage, message))
    }

    pub(crate) fn read(&self) -> Result<EpochChain, Failure> {
        read_roster(self.path()?)
    }

    pub(crate) async fn query_members(&self) -> Result<PbftClusterStatus, Failure> {
        Ok(poll_members(self.read()?).await)
    }
}

impl SigningArgs {
    pub(crate) fn key(&self) -> Result<SigningKey, Failure> {
        let message = "name your key with --signing-key FILE or SYNOD_SIGNING_KEY; `synod keygen` \
                       makes one, and `synod roster add-client` admits it";
        let path =
            self.signing_key.as_deref().ok_or_else(|| Failure::new(FailureKind::Usage, message))?;
        SigningKey::read(path).map_err(key_failure)
    }

    pub(crate) async fn connect(&self, epochs: EpochChain) -> Result<PbftClient, Failure> {
        let mut options = PbftClientOptions::new(epochs, self.key()?);
        options.timeout = self.wait;
        PbftClient::connect(options).await.map_err(|error| store_failure(&error))
    }
}

/// Reads a receipt or evidence file. `-` is stdin.
pub(crate) fn read_proof(path: &Path) -> Result<String, Failure> {
    let read = |source: &mut dyn Read| io::read_to_string(source.take(PROOF_BYTES_MAX));
    let text = match path.as_os_str() == "-" {
        true => read(&mut io::stdin()),
        false => File::open(path).and_then(|mut file| read(&mut file)),
    };
    text.map_err(|error| {
        Failure::new(FailureKind::Usage, format!("cannot read {}: {error}", path.display()))
    })
}

/// Fails unless f + 1 members responded, so that at least one response is honest.
pub(crate) fn require_weak_quorum(
    cluster_status: PbftClusterStatus,
) -> Result<PbftClusterStatus, Failure> {
    let (responses, needed) =
        (cluster_status.response_count(), cluster_status.epochs.current().roster.weak_quorum());
    if responses >= needed {
        return Ok(cluster_status);
    }
    let errors = cluster_status.members.iter();
    let errors = errors.filter_map(|(member, response)| {
        Some(format!("{}: {}", member.name, response.as_ref().err()?))
    });
    let message = format!(
        "{responses} of {} members responded, but {needed} are required ({}); nothing was \
         changed. Check that the members run, and that the roster has their addresses",
        cluster_status.members.len(),
        errors.collect::<Vec<_>>().join("; ")
    );
    Err(Failure::new(FailureKind::Unreachable, message))
}

pub(crate) fn key_failure(error: KeyFileError) -> Failure {
    let kind = match &error {
        KeyFileError::Exists { .. } => FailureKind::Conflict,
        KeyFileError::Invalid { .. } | KeyFileError::Read { .. } => FailureKind::Usage,
        KeyFileError::Write { .. } => FailureKind::Failed,
    };
    Failure::from_error(kind, error)
}

pub(crate) fn store_failure(error: &StoreError) -> Failure {
    const UNCHANGED: &str = "nothing was changed";
    let (kind, advice) = match error {
        StoreError::Busy => (FailureKind::Unreachable, "nothing was changed, so try again"),
        StoreError::Denied { reason } if reason == FOUNDING_ROSTER_MISMATCH => {
            (FailureKind::Usage, UNCHANGED)
        }
        StoreError::Denied { reason } | StoreError::Unreachable { reason }
            if is_clock_error(reason) =>
        {
            (
                FailureKind::Failed,
                "nothing was changed. `synod doctor --roster FILE` compares the clocks",
            )
        }
        StoreError::Denied { .. } => (
            FailureKind::Denied,
            "nothing was changed. `synod roster show` lists the keys and what each may do",
        ),
        StoreError::Rejected(_) | StoreError::Unsupported { .. } => {
            (FailureKind::Failed, UNCHANGED)
        }
        StoreError::TooLarge { .. } => (FailureKind::Usage, UNCHANGED),
        StoreError::Stopped { .. }
        | StoreError::TooStale { .. }
        | StoreError::Unreachable { .. } => (
            FailureKind::Unreachable,
            "nothing was changed. `synod doctor --roster FILE` diagnoses the cause",
        ),
        StoreError::Unknown { .. } => (
            FailureKind::Unreachable,
            "a write may still take effect. `synod doctor --roster FILE` diagnoses the cause",
        ),
    };
    Failure::new(kind, format!("{}; {advice}", describe_error(error)))
}

/// Rewords a store error for PBFT. The default text assumes a client that needs one member and no
/// roster.
pub(crate) fn describe_error(error: &StoreError) -> String {
    match error {
        StoreError::Denied { reason } if reason == FOUNDING_ROSTER_MISMATCH => reason.clone(),
        StoreError::Denied { reason } | StoreError::Unreachable { reason }
            if is_clock_error(reason) =>
        {
            reason.clone()
        }
        StoreError::Unreachable { reason } => {
            format!("the store gave no verified response: {reason}")
        }
        _ => error.to_string(),
    }
}

fn is_clock_error(reason: &str) -> bool {
    reason == PbftRequestError::ClockSkew.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn describes_quorum_clock_and_roster_errors() {
        let unreachable = |reason: String| StoreError::Unreachable { reason };
        for (error, kind, start) in [
            (
                unreachable("fewer than 3 answered".into()),
                FailureKind::Unreachable,
                "the store gave no",
            ),
            (
                unreachable(PbftRequestError::ClockSkew.to_string()),
                FailureKind::Failed,
                "the request's time",
            ),
            (
                StoreError::Denied { reason: FOUNDING_ROSTER_MISMATCH.into() },
                FailureKind::Usage,
                "the members were",
            ),
        ] {
            let failure = store_failure(&error);
            assert!(failure.kind == kind && failure.message.starts_with(start), "{failure:?}");
        }
    }
}
