//! The operator's report after `--force-new-cluster`.

use std::fmt;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use synod_base::{LogPosition, MemberId, Revision};
use synod_member::{SalvageReport, StoreIdentity};

pub(super) struct ForceReport {
    pub(super) salvage: SalvageReport,
    /// The revision of each keyspace at the last entry.
    pub(super) revisions: Vec<(String, Revision)>,
    pub(super) new_identity: StoreIdentity,
    pub(super) certificate_issuer: CertificateIssuer,
    /// The old voters that still respond, with their URLs.
    pub(super) reachable_voters: Vec<(MemberId, String)>,
    /// The directory to which the old store is moved.
    pub(super) archive_dir: PathBuf,
}

/// The issuer of the member's new certificate.
#[derive(Clone, Copy)]
pub(super) enum CertificateIssuer {
    NewAuthority,
    /// The cluster issues no certificates.
    None,
    SameAuthority,
}

impl ForceReport {
    fn describe_last_entry(&self) -> String {
        let last = format_position(self.salvage.last);
        match self.salvage.time.as_nanos() {
            0 => last,
            nanos => {
                let time = UNIX_EPOCH + Duration::from_nanos(nanos);
                format!("{last}, written {}", humantime::format_rfc3339_seconds(time))
            }
        }
    }

    fn describe_uncertain_entries(&self) -> String {
        match self.salvage.uncertain_entries {
            0 => "none: every entry is known to be committed".to_owned(),
            1 => "the last entry may never have been acknowledged; it was applied".to_owned(),
            count => format!(
                "the last {count} entries may never have been acknowledged; they were applied"
            ),
        }
    }

    fn describe_revisions(&self) -> String {
        let parts = self.revisions.iter().map(|(name, revision)| format!("{revision} of {name}"));
        let parts = parts.collect::<Vec<_>>().join(", ");
        format!("were {parts}; raised by at least 2^40, so clients have to read again")
    }

    fn describe_log(&self) -> String {
        let SalvageReport { log_corruption, lost_up_to, corrupt_snapshots, .. } = &self.salvage;
        let mut text = match log_corruption {
            None => "not damaged".to_owned(),
            // Drop the text after the semicolon, which is advice for a normal start.
            Some(corruption) => {
                format!("DAMAGED: {}", corruption.to_string().split(';').next().unwrap_or_default())
            }
        };
        if *lost_up_to != LogPosition::ZERO {
            text += &format!(
                "; it once reached {}, and those entries are lost",
                format_position(*lost_up_to)
            );
        }
        for file in corrupt_snapshots {
            text += &format!("; {file} is DAMAGED, and was skipped");
        }
        text
    }

    fn describe_certificates(&self) -> Option<&'static str> {
        match self.certificate_issuer {
            CertificateIssuer::NewAuthority => Some(
                "the directory had no authority.pem, so a NEW AUTHORITY was made; back it up, \
                 and give its certificate to all clients that trusted the old one",
            ),
            CertificateIssuer::None => None,
            CertificateIssuer::SameAuthority => {
                Some("a new member.pem, signed by the same authority")
            }
        }
    }
}

impl fmt::Display for ForceReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (old, new) = (self.salvage.identity, self.new_identity);
        writeln!(f, "forced the new cluster {}; its only voter is {}", new.cluster, new.member)?;
        let mut line = |label: &str, text: &str| writeln!(f, "  {label:14}{text}");
        line("source:", &format!("member {} of cluster {}", old.member, old.cluster))?;
        line("last entry:", &self.describe_last_entry())?;
        line("uncertain:", &self.describe_uncertain_entries())?;
        line("missing:", "later writes, if the old cluster acknowledged any without this member")?;
        line("log:", &self.describe_log())?;
        line("revisions:", &self.describe_revisions())?;
        if let Some(certificates) = self.describe_certificates() {
            line("certificates:", certificates)?;
        }
        if !self.reachable_voters.is_empty() {
            line(
                "still up:",
                &format!(
                    "{}; stop it, it may hold later writes",
                    format_members(&self.reachable_voters)
                ),
            )?;
        }
        line("old store:", &format!("kept in {}", self.archive_dir.display()))?;
        line("next:", "remove --force-new-cluster, and add members with empty directories")
    }
}

fn format_position(LogPosition { term, index }: LogPosition) -> String {
    format!("(term {term}, index {index})")
}

pub(super) fn format_members(reachable_voters: &[(MemberId, String)]) -> String {
    let parts: Vec<String> =
        reachable_voters.iter().map(|(id, url)| format!("member {id} at {url}")).collect();
    parts.join(" and ")
}
