//! `--force-new-cluster`: a restore whose source is the member's own directory.
//!
//! The whole log is applied, and the result becomes the store of a new cluster with this member as its only voter. The
//! new cluster has another id, so a member of the old one that comes back can't mix its log with the new one's.

mod report;
mod stage;

use std::io::Write;
use std::time::SystemTime;

use anyhow::{Context, Result};
use synod_base::{MemberId, Membership};
use synod_crypto::ClusterCa;
use synod_datadir::credentials::credentials_file;
use synod_datadir::{DataDir, start_failure};
use synod_member::{Backup, ClusterBootstrap, SalvagedBackup, StoreIdentity};
use synod_operation::{Failure, FailureKind};
use synod_sys::file::{Durability, replace};
use synod_sys::lock::LockFile;

use crate::config::MemberConfig;
use crate::identity::{self, authority_file, non_member_security};
use crate::restored::{mark_runs_restored, mark_sagas_restored, revisions_to_skip, skip_revisions};
use report::{CertificateIssuer, ForceReport};

/// Forces a new cluster if the flag is set and has not been applied before. Runs at every start, to
/// complete an attempt that a crash interrupted.
pub async fn run(config: &MemberConfig, data_dir: &DataDir) -> Result<()> {
    if stage::install(data_dir)? {
        tracing::warn!("an interrupted --force-new-cluster was completed");
        return print_report(data_dir);
    }
    if !config.forces_new_cluster {
        return Ok(());
    }
    let report = data_dir.force_report();
    if report.exists() {
        tracing::warn!(
            report = %report.display(),
            "--force-new-cluster was already applied to this directory and does nothing now; \
             start without it, or remove the report to force another cluster"
        );
        return Ok(());
    }
    prepare(config, data_dir).await?;
    stage::install(data_dir)?;
    print_report(data_dir)
}

pub fn pbft_unsupported() -> Failure {
    let message = "--force-new-cluster is for Raft stores: under PBFT a single member's directory is not \
         trusted; nothing was changed";
    Failure::new(FailureKind::Usage, message)
}

/// Prints the report directly to stderr, so that no log level hides it.
fn print_report(data_dir: &DataDir) -> Result<()> {
    let report = DataDir::read_trusted(&data_dir.force_report())?.unwrap_or_default();
    // If stderr is closed, the report is still in its file.
    let _ = std::io::stderr().write_all(report.as_bytes());
    Ok(())
}

/// Stages the new cluster's files, without changing the old ones.
async fn prepare(config: &MemberConfig, data_dir: &DataDir) -> Result<()> {
    let store = data_dir.store();
    if synod_member::identity(&store).map_err(start_failure::from_open_error)?.is_none() {
        let message = format!(
            "{} holds no member's data, so --force-new-cluster has nothing to start from; name \
             the survivor's directory with --data-dir",
            data_dir.path().display()
        );
        return Err(Failure::new(FailureKind::NotFound, message).into());
    }
    let _lock = LockFile::acquire(&store.join("lock"))?;
    let security = non_member_security(
        identity::peer_network_options(config, data_dir)?.map(|network| network.security),
    );
    let SalvagedBackup { backup, report: salvage } =
        synod_member::salvage(&store).with_context(|| {
            let store = store.display();
            format!(
                "nothing was changed; use another survivor or a backup, since {store} can't be used"
            )
        })?;
    let reachable_voters =
        synod_member::reachable_voters(&store, backup.membership(), &security).await;
    let reachable_voters = reachable_voters
        .with_context(|| format!("cannot read the addresses in {}", store.display()))?;
    ensure_no_quorum(backup.membership(), salvage.identity.member, &reachable_voters)?;

    let revisions = backup.keyspaces().map(|(name, stats)| (name.to_owned(), stats.revision));
    let revisions = revisions.collect();
    let bootstrap =
        ClusterBootstrap::single_member().context("failed to generate the new cluster's ids")?;
    let new_identity = bootstrap.identity();
    stage::write(data_dir, |staged| {
        restore(staged, backup, bootstrap)?;
        let certificate_issuer = reissue_certificate(config, data_dir, staged, new_identity)?;
        let report = ForceReport {
            salvage,
            revisions,
            new_identity,
            certificate_issuer,
            reachable_voters,
            archive_dir: stage::archive_dir(data_dir, new_identity),
        };
        Ok(replace(&staged.force_report(), report.to_string().as_bytes(), Durability::Durable)?)
    })
}

fn restore(staged: &DataDir, mut backup: Backup, bootstrap: ClusterBootstrap) -> Result<()> {
    let mut warnings = mark_sagas_restored(&mut backup)?;
    skip_revisions(&mut backup, revisions_to_skip(SystemTime::now()))?;
    warnings.extend(mark_runs_restored(&mut backup)?);
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    Ok(synod_member::restore(&staged.store(), backup, bootstrap)?)
}

/// Fails if the old cluster still has a quorum. This member counts, because a normal start would
/// bring it back, but at least one voter must have responded.
fn ensure_no_quorum(
    membership: &Membership,
    own_id: MemberId,
    reachable_voters: &[(MemberId, String)],
) -> Result<(), Failure> {
    let is_up = |voter: &&MemberId| {
        **voter == own_id || reachable_voters.iter().any(|(id, _)| id == *voter)
    };
    let has_majority = |voters: &[MemberId]| {
        voters.is_empty() || voters.iter().filter(is_up).count() > voters.len() / 2
    };
    if reachable_voters.is_empty()
        || !has_majority(membership.voters())
        || !has_majority(membership.outgoing())
    {
        return Ok(());
    }
    let message = format!(
        "the old cluster still has a quorum: {} responded, and a forced cluster would run beside \
         it; nothing was changed. Start this member without --force-new-cluster, and remove lost \
         members with `synod member remove`. To abandon the old cluster, stop its members first \
         [SYN-0016]",
        report::format_members(reachable_voters)
    );
    Err(Failure::new(FailureKind::Conflict, message))
}

/// Issues a new member certificate, because the old one contains the old cluster and member ids.
fn reissue_certificate(
    config: &MemberConfig,
    data_dir: &DataDir,
    staged: &DataDir,
    new_identity: StoreIdentity,
) -> Result<CertificateIssuer> {
    if !credentials_file(data_dir).exists() {
        return Ok(CertificateIssuer::None);
    }
    let file = authority_file(data_dir);
    let (authority, issuer) = match file.exists() {
        true => (ClusterCa::load(&file)?, CertificateIssuer::SameAuthority),
        false => (ClusterCa::create(new_identity.cluster)?, CertificateIssuer::NewAuthority),
    };
    identity::issue_certificate(staged, &authority, new_identity, &config.advertise_peer)?;
    Ok(issuer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_counts_self_and_needs_a_running_voter() {
        // The local member is 1.
        for (voters, reachable_voters, is_rejected) in [
            (&[1][..], &[][..], false),
            (&[1], &[1], true),
            (&[1, 2], &[2], true),
            (&[1, 2, 3], &[], false),
            (&[1, 2, 3], &[3], true),
            (&[1, 2, 3, 4], &[2], false),
            (&[1, 2, 3, 4, 5], &[2, 3], true),
            (&[2, 3, 4], &[2], false),
            (&[2, 3, 4], &[2, 4], true),
        ] {
            let membership = Membership::new(voters.iter().copied().map(MemberId::new));
            let reachable_voters: Vec<_> =
                reachable_voters.iter().map(|id| (MemberId::new(*id), String::new())).collect();
            let result = ensure_no_quorum(&membership, MemberId::new(1), &reachable_voters);
            assert_eq!(result.is_err(), is_rejected, "{voters:?}, {reachable_voters:?}");
        }
    }
}
