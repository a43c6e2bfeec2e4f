//! What members say of their own health when one of them asks.

use synod_base::{Decode, DecodeError, Encode, MemberId, Reader};

use crate::MemberStatus;

/// What came of asking one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HealthCheckResult {
    /// It answered. Its clock is so many milliseconds ahead of the asker's.
    Responded {
        health: Box<MemberHealth>,
        clock_offset_ms: i64,
    },
    /// It is up, and runs a release that does not know the question.
    Unsupported,
    NoResponse,
}

/// A member's own word on how it stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberHealth {
    pub status: MemberStatus,
    /// The release that it runs.
    pub version: String,
    /// Its clock, in milliseconds since the Unix epoch.
    pub clock_ms: u64,
    /// The members that it cannot connect to.
    pub unreachable: Vec<MemberId>,
    /// The members as which two processes have called lately.
    pub duplicates: Vec<MemberId>,
    /// The voters that it waits for, because its directory is a copy.
    pub awaited: Vec<MemberId>,
    /// The members at whose addresses another cluster answers.
    pub displaced: Vec<MemberId>,
    /// The hosts from which members of other clusters have called lately.
    pub foreign_hosts: Vec<String>,
    /// `None` where the file system does not tell.
    pub disk: Option<DiskSpace>,
    /// The certificates that it shows or trusts.
    pub certificates: Vec<CertificateExpiry>,
    /// Whether it can sign certificates for new members; `None` where the cluster makes none.
    pub has_authority: Option<bool>,
    /// The members that it refused because their directories are old copies or were emptied.
    pub rejected: Vec<MemberId>,
    /// The members that reported to it that they diverged and stopped.
    pub diverged: Vec<MemberId>,
}

/// The file system of a data directory, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    pub free: u64,
    pub size: u64,
    /// What the next segment of the log and the next snapshot take.
    pub needed: u64,
}

/// When a certificate stops being valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateExpiry {
    /// What it is for, such as `client CA`.
    pub purpose: String,
    /// In seconds since the Unix epoch.
    pub expires_at: u64,
}

impl Encode for MemberHealth {
    fn encode(&self, out: &mut Vec<u8>) {
        self.status.encode(out);
        self.version.encode(out);
        self.clock_ms.encode(out);
        self.unreachable.encode(out);
        self.duplicates.encode(out);
        self.awaited.encode(out);
        self.displaced.encode(out);
        self.foreign_hosts.encode(out);
        self.disk.encode(out);
        self.certificates.encode(out);
        self.has_authority.encode(out);
        self.rejected.encode(out);
        self.diverged.encode(out);
    }
}

impl Decode for MemberHealth {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            status: Decode::decode(input)?,
            version: Decode::decode(input)?,
            clock_ms: Decode::decode(input)?,
            unreachable: Decode::decode(input)?,
            duplicates: Decode::decode(input)?,
            awaited: Decode::decode(input)?,
            displaced: Decode::decode(input)?,
            foreign_hosts: Decode::decode(input)?,
            disk: Decode::decode(input)?,
            certificates: Decode::decode(input)?,
            has_authority: Decode::decode(input)?,
            rejected: decode_appended(input)?,
            diverged: decode_appended(input)?,
        })
    }
}

/// Decodes a trailing field that release 0.2.0 does not send.
fn decode_appended<T: Decode + Default>(input: &mut Reader<'_>) -> Result<T, DecodeError> {
    if input.remaining() == 0 { Ok(T::default()) } else { T::decode(input) }
}

impl Encode for DiskSpace {
    fn encode(&self, out: &mut Vec<u8>) {
        self.free.encode(out);
        self.size.encode(out);
        self.needed.encode(out);
    }
}

impl Decode for DiskSpace {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            free: Decode::decode(input)?,
            size: Decode::decode(input)?,
            needed: Decode::decode(input)?,
        })
    }
}

impl Encode for CertificateExpiry {
    fn encode(&self, out: &mut Vec<u8>) {
        self.purpose.encode(out);
        self.expires_at.encode(out);
    }
}

impl Decode for CertificateExpiry {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { purpose: Decode::decode(input)?, expires_at: Decode::decode(input)? })
    }
}
