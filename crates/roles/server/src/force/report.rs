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
    pub(super) new: StoreIdentity,
    pub(super) certificates: CertificateIssuer,
    /// The old voters that still respond, with their URLs.
    pub(super) up: Vec<(MemberId, String)>,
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
    fn last_entry(&self) -> String {
        let last = format_position(self.salvage.last);
        match self.salvage.time.as_nanos() {
            0 => last,
            nanos => {
                let time = UNIX_EPOCH + Duration::from_nanos(nanos);
                format!("{last}, written {}", humantime::format_rfc3339_seconds(time))
            }
        }
    }

    fn uncertain(&self) -> String {
        match self.salvage.uncertain_entries {
            0 => "none: every entry is known to be committed".to_owned(),
            1 => "the last entry may never have been acknowledged; it was applied".to_owned(),
            count => format!(
                "the last {count} entries may never have been acknowledged; they were applied"
            ),
        }
    }

    fn revisions(&self) -> String {
        let parts = self.revisions.iter().map(|(name, revision)| format!("{revision} of {name}"));
        let parts = parts.collect::<Vec<_>>().join(", ");
        format!("were {parts}; raised by at least 2^40, so clients have to read again")
    }

    fn log(&self) -> String {
        let SalvageReport {
            log_corruption: log_damage,
            lost_up_to: lost,
            corrupt_snapshots: damaged,
            ..
        } = &self.salvage;
        let mut text = match log_damage {
            None => "not damaged".to_owned(),
            // The text after the semicolon is advice for a normal start.
            Some(damage) => {
                format!("DAMAGED: {}", damage.to_string().split(';').next().unwrap_or_default())
            }
        };
        if *lost != LogPosition::ZERO {
            text += &format!(
                "; it once reached {}, and those entries are lost",
                format_position(*lost)
            );
        }
        for file in damaged {
            text += &format!("; {file} is DAMAGED, and was skipped");
        }
        text
    }

    fn certificates(&self) -> Option<&'static str> {
        match self.certificates {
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
        let (old, new) = (self.salvage.identity, self.new);
        writeln!(f, "forced the new cluster {}; its only voter is {}", new.cluster, new.member)?;
        let mut line = |label: &str, text: &str| writeln!(f, "  {label:14}{text}");
        line("source:", &format!("member {} of cluster {}", old.member, old.cluster))?;
        line("last entry:", &self.last_entry())?;
        line("uncertain:", &self.uncertain())?;
        line("missing:", "later writes, if the old cluster acknowledged any without this member")?;
        line("log:", &self.log())?;
        line("revisions:", &self.revisions())?;
        if let Some(certificates) = self.certificates() {
            line("certificates:", certificates)?;
        }
        if !self.up.is_empty() {
            line(
                "still up:",
                &format!("{}; stop it, it may hold later writes", format_members(&self.up)),
            )?;
        }
        line("old store:", &format!("kept in {}", self.archive_dir.display()))?;
        line("next:", "remove --force-new-cluster, and add members with empty directories")
    }
}

fn format_position(LogPosition { term, index }: LogPosition) -> String {
    format!("(term {term}, index {index})")
}

pub(super) fn format_members(up: &[(MemberId, String)]) -> String {
    let parts: Vec<String> = up.iter().map(|(id, url)| format!("member {id} at {url}")).collect();
    parts.join(" and ")
}
