//! What members say of their own health when one of them asks.

use synod_base::{Decode, DecodeError, Encode, MemberId, Reader};

use crate::MemberStatus;

/// What came of asking one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Checked {
    /// It answered. Its clock is so many milliseconds ahead of the asker's.
    Answered {
        vitals: Box<Vitals>,
        clock_offset_ms: i64,
    },
    /// It is up, and runs a release that does not know the question.
    Declined,
    Silent,
}

/// A member's own word on how it stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vitals {
    pub status: MemberStatus,
    /// The release that it runs.
    pub version: String,
    /// Its clock, in milliseconds since the Unix epoch.
    pub clock_ms: u64,
    /// The members that it cannot connect to.
    pub missing: Vec<MemberId>,
    /// The members as which two processes have called lately.
    pub twice: Vec<MemberId>,
    /// The voters that it waits for, because its directory is a copy.
    pub awaited: Vec<MemberId>,
    /// The members at whose addresses another cluster answers.
    pub displaced: Vec<MemberId>,
    /// The hosts from which members of other clusters have called lately.
    pub outsiders: Vec<String>,
    /// `None` where the file system does not tell.
    pub disk: Option<DiskSpace>,
    /// The certificates that it shows or trusts.
    pub certificates: Vec<CertificateEnd>,
    /// Whether it can sign certificates for new members; `None` where the cluster makes none.
    pub has_authority: Option<bool>,
    /// The members that it refused because their directories are old copies or were emptied.
    pub refused: Vec<MemberId>,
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
pub struct CertificateEnd {
    /// What it is for, such as `client CA`.
    pub purpose: String,
    /// In seconds since the Unix epoch.
    pub ends: u64,
}

impl Encode for Vitals {
    fn encode(&self, out: &mut Vec<u8>) {
        self.status.encode(out);
        self.version.encode(out);
        self.clock_ms.encode(out);
        self.missing.encode(out);
        self.twice.encode(out);
        self.awaited.encode(out);
        self.displaced.encode(out);
        self.outsiders.encode(out);
        self.disk.encode(out);
        self.certificates.encode(out);
        self.has_authority.encode(out);
        self.refused.encode(out);
        self.diverged.encode(out);
    }
}

impl Decode for Vitals {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            status: Decode::decode(input)?,
            version: Decode::decode(input)?,
            clock_ms: Decode::decode(input)?,
            missing: Decode::decode(input)?,
            twice: Decode::decode(input)?,
            awaited: Decode::decode(input)?,
            displaced: Decode::decode(input)?,
            outsiders: Decode::decode(input)?,
            disk: Decode::decode(input)?,
            certificates: Decode::decode(input)?,
            has_authority: Decode::decode(input)?,
            refused: decode_appended(input)?,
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

impl Encode for CertificateEnd {
    fn encode(&self, out: &mut Vec<u8>) {
        self.purpose.encode(out);
        self.ends.encode(out);
    }
}

impl Decode for CertificateEnd {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { purpose: Decode::decode(input)?, ends: Decode::decode(input)? })
    }
}
