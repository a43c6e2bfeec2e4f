//! The health reports that members exchange.

use synod_base::{Decode, DecodeError, Encode, MemberId, Reader};

use crate::MemberStatus;

/// The result of requesting one member's health report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HealthCheckResult {
    /// The member responded. Its clock is `clock_offset_ms` ahead of the requester's.
    Responded {
        health: Box<MemberHealth>,
        clock_offset_ms: i64,
    },
    /// The member is up, but its release does not support health checks.
    Unsupported,
    NoResponse,
}

/// A member's report of its own health.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberHealth {
    pub status: MemberStatus,
    /// The member's release.
    pub version: String,
    /// The member's clock, in milliseconds since the Unix epoch.
    pub clock_ms: u64,
    /// Peers that the member cannot connect to.
    pub unreachable: Vec<MemberId>,
    /// Member ids with which two different processes connected recently.
    pub duplicates: Vec<MemberId>,
    /// Voters that the member waits for before it takes part, because its data directory is a copy
    /// and may be out of date.
    pub awaited: Vec<MemberId>,
    /// Peers whose addresses now belong to another cluster.
    pub displaced: Vec<MemberId>,
    /// Hosts from which members of other clusters connected recently.
    pub foreign_hosts: Vec<String>,
    /// `None` if the file system does not report its usage.
    pub disk: Option<DiskSpace>,
    /// The certificates that the member presents or trusts.
    pub certificates: Vec<CertificateExpiry>,
    /// Whether the member can sign certificates for new members; `None` if the cluster issues none.
    pub has_authority: Option<bool>,
    /// Peers that were rejected because their directories are old copies or were emptied.
    pub rejected: Vec<MemberId>,
    /// Peers that reported that they diverged and stopped.
    pub diverged: Vec<MemberId>,
}

/// Usage of a data directory's file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    pub free: u64,
    pub size: u64,
    /// Space needed for the next log segment and the next snapshot.
    pub needed: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateExpiry {
    /// The certificate's role, such as `client CA`.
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
            rejected: decode_trailing_field(input)?,
            diverged: decode_trailing_field(input)?,
        })
    }
}

/// Decodes a trailing field that release 0.2.0 does not send.
fn decode_trailing_field<T: Decode + Default>(input: &mut Reader<'_>) -> Result<T, DecodeError> {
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
