//! Writes a response of limited size (RFC 1035 §4.1).
//!
//! simple-dns can only write whole messages, so finding the records that fit would take several
//! passes.

use std::collections::BTreeSet;
use std::net::IpAddr;

use simple_dns::{RCODE, TYPE};

use crate::query::{DnsQuery, HEADER_SIZE, OPT_START, split_question};

/// The largest query, and the largest response over UDP.
pub(crate) const DATAGRAM_SIZE_MAX: u16 = 4096;
const OPT_SIZE: usize = 11;
/// The size of a record's compressed name, type, class, TTL and length.
const RECORD_HEAD_SIZE: usize = 12;
const POINTER_OFFSET_MAX: usize = 0x3fff;
const AUTHORITATIVE: u8 = 0x04;
const TRUNCATED: u8 = 0x02;
/// An SOA record's serial, refresh, retry, expiry and negative TTL.
const SOA_NUMBERS: [u32; 5] = [1, 3600, 600, 86_400, 0];

/// A record's data. Its names are [valid](crate::name::is_valid).
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Record {
    Address(IpAddr),
    /// The records after it belong to its target.
    Cname(String),
    Ns(String),
    Ptr(String),
    Soa {
        zone: &'static str,
    },
    /// `address` is the target's, for the additional section.
    Srv {
        target: String,
        port: u16,
        weight: u16,
        address: Option<IpAddr>,
    },
    Txt(String),
}

impl Record {
    pub(crate) fn kind(&self) -> TYPE {
        match self {
            Self::Address(IpAddr::V4(_)) => TYPE::A,
            Self::Address(IpAddr::V6(_)) => TYPE::AAAA,
            Self::Cname(_) => TYPE::CNAME,
            Self::Ns(_) => TYPE::NS,
            Self::Ptr(_) => TYPE::PTR,
            Self::Soa { .. } => TYPE::SOA,
            Self::Srv { .. } => TYPE::SRV,
            Self::Txt(_) => TYPE::TXT,
        }
    }

    fn write_data(&self, out: &mut Vec<u8>) {
        match self {
            Self::Address(IpAddr::V4(address)) => out.extend(address.octets()),
            Self::Address(IpAddr::V6(address)) => out.extend(address.octets()),
            Self::Cname(name) | Self::Ns(name) | Self::Ptr(name) => {
                write_name(out, name.split('.'));
            }
            Self::Soa { zone } => {
                write_name(out, ["ns", zone]);
                write_name(out, ["hostmaster", zone]);
                out.extend(SOA_NUMBERS.map(u32::to_be_bytes).as_flattened());
            }
            Self::Srv { target, port, weight, .. } => {
                out.extend([1, *weight, *port].map(u16::to_be_bytes).as_flattened());
                write_name(out, target.split('.'));
            }
            Self::Txt(text) if text.is_empty() => out.push(0),
            Self::Txt(text) => text.as_bytes().chunks(255).for_each(|part| write_string(out, part)),
        }
    }
}

/// The offset of a section's count in the header.
#[derive(Clone, Copy)]
enum Section {
    Answer = 6,
    Authority = 8,
    Additional = 10,
}

pub(crate) struct DnsResponse {
    pub(crate) records: Result<Vec<Record>, RCODE>,
    /// The zone of the queried name, if it has one here.
    pub(crate) zone: Option<&'static str>,
}

impl DnsResponse {
    pub(crate) fn error(code: RCODE) -> Self {
        Self { records: Err(code), zone: None }
    }

    /// Replaces `out` with at most `size_max` bytes, which must be at least 512. Sets the TC bit
    /// only if an answer is left out (RFC 2181 §9).
    pub(crate) fn write(&self, query: &DnsQuery<'_>, size_max: u16, out: &mut Vec<u8>) {
        let (code, records) = match &self.records {
            Ok(records) => (RCODE::NoError, &records[..]),
            Err(code) => (*code, &[][..]),
        };
        write_head(query.head, code, out);
        let size_max = usize::from(size_max) - query.edns.map_or(0, |_| OPT_SIZE);
        let mut writer = RecordWriter { out, size_max };
        if matches!(code, RCODE::NoError | RCODE::NameError) {
            writer.out[2] |= AUTHORITATIVE;
            writer.push_answers(records);
            if let Some(zone) = self.zone.filter(|_| records.is_empty()) {
                // The zone is the last label, before the root label, the type and the class.
                let owner = query.head.len() - 5 - (1 + zone.len());
                writer.push(Section::Authority, owner, &Record::Soa { zone });
            }
        }
        if let Some(edns) = query.edns {
            writer.count(Section::Additional);
            out.extend(OPT_START);
            out.extend(DATAGRAM_SIZE_MAX.to_be_bytes());
            out.extend([code as u8 >> 4, 0, u8::from(edns.dnssec_ok) << 7, 0, 0, 0]);
        }
    }
}

/// Replaces `out` with the header of a response to `message`, and its question if that is readable.
/// `message` must have a complete header.
pub(crate) fn write_head(message: &[u8], code: RCODE, out: &mut Vec<u8>) {
    let head = split_question(message).filter(|_| message[4..6] == [0, 1]).map(|(head, _)| head);
    out.clear();
    out.extend(head.unwrap_or(&message[..HEADER_SIZE]));
    // Set QR, and keep the opcode, RD and CD.
    out[2] = 0x80 | out[2] & 0x79;
    out[3] = out[3] & 0x10 | code as u8 & 0x0f;
    out[4..HEADER_SIZE].fill(0);
    out[5] = head.is_some().into();
}

struct RecordWriter<'a> {
    out: &'a mut Vec<u8>,
    size_max: usize,
}

impl RecordWriter<'_> {
    fn push_answers(&mut self, records: &[Record]) {
        let (mut owner, mut targets) = (HEADER_SIZE, Vec::new());
        for record in records {
            let Some(data) = self.push(Section::Answer, owner, record) else {
                self.out[2] |= TRUNCATED;
                return;
            };
            match record {
                Record::Cname(_) => owner = data,
                Record::Srv { target, address: Some(address), .. } => {
                    // The target follows the priority, the weight and the port.
                    targets.push((target, data + 6, *address));
                }
                _ => {}
            }
        }
        let mut seen = BTreeSet::new();
        for (_, owner, address) in targets.into_iter().filter(|(target, ..)| seen.insert(*target)) {
            self.push(Section::Additional, owner, &Record::Address(address));
        }
    }

    /// Appends a record for the name at the offset `owner`. Returns the offset of its data, or
    /// `None` if it does not fit.
    fn push(&mut self, section: Section, owner: usize, record: &Record) -> Option<usize> {
        let (start, data) = (self.out.len(), self.out.len() + RECORD_HEAD_SIZE);
        // The class is IN, and the TTL is 0.
        let head = [0xc000 | owner as u16, record.kind().into(), 1, 0, 0, 0];
        self.out.extend(head.map(u16::to_be_bytes).as_flattened());
        record.write_data(self.out);
        if self.out.len() > self.size_max || owner > POINTER_OFFSET_MAX {
            self.out.truncate(start);
            return None;
        }
        self.set_u16(data - 2, (self.out.len() - data) as u16);
        self.count(section);
        Some(data)
    }

    fn count(&mut self, section: Section) {
        let offset = section as usize;
        self.set_u16(offset, u16::from_be_bytes([self.out[offset], self.out[offset + 1]]) + 1);
    }

    fn set_u16(&mut self, offset: usize, value: u16) {
        self.out[offset..offset + 2].copy_from_slice(&value.to_be_bytes());
    }
}

fn write_name<'a>(out: &mut Vec<u8>, labels: impl IntoIterator<Item = &'a str>) {
    labels.into_iter().for_each(|label| write_string(out, label.as_bytes()));
    out.push(0);
}

fn write_string(out: &mut Vec<u8>, bytes: &[u8]) {
    out.push(bytes.len() as u8);
    out.extend(bytes);
}
