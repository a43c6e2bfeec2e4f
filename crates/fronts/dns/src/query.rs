//! Parses and validates a query.

use simple_dns::{CLASS, Packet, QCLASS, QTYPE, RCODE, SimpleDnsError};

pub(crate) const HEADER_SIZE: usize = 12;
/// An OPT record's empty name and type.
pub(crate) const OPT_START: [u8; 3] = [0, 0, 41];

pub(crate) struct DnsQuery<'a> {
    /// The header and the question, as received.
    pub(crate) head: &'a [u8],
    /// In lowercase, without a final dot.
    pub(crate) name: String,
    pub(crate) kind: QTYPE,
    pub(crate) is_internet_class: bool,
    pub(crate) edns: Option<Edns>,
}

#[derive(Clone, Copy)]
pub(crate) struct Edns {
    pub(crate) udp_size: u16,
    pub(crate) version: u8,
    pub(crate) dnssec_ok: bool,
}

/// Returns whether `message` gets a response. Responding to a response could start a loop.
pub(crate) fn is_query(message: &[u8]) -> bool {
    message.len() >= HEADER_SIZE && message[2] & 0x80 == 0
}

impl<'a> DnsQuery<'a> {
    /// Accepts a standard query with one question, and no record other than OPT.
    pub(crate) fn parse(message: &'a [u8]) -> Result<Self, RCODE> {
        let has_record = match message {
            [_, _, 0..8, _, 0, 1, 0, 0, 0, 0, 0, count @ (0 | 1), ..] => *count == 1,
            [_, _, 8..=255, ..] => return Err(RCODE::NotImplemented),
            _ => return Err(RCODE::FormatError),
        };
        let (head, record) = split_question(message).ok_or(RCODE::FormatError)?;
        // simple-dns 0.13 reads the version from the byte of the flags, so OPT is decoded here.
        let edns = match record.strip_prefix(&OPT_START) {
            _ if !has_record => None,
            Some(&[high, low, _, version, flags, ..]) => {
                let udp_size = u16::from_be_bytes([high, low]);
                Some(Edns { udp_size, version, dnssec_ok: flags & 0x80 != 0 })
            }
            _ => return Err(RCODE::FormatError),
        };
        let packet = Packet::parse(message).map_err(|error| match error {
            SimpleDnsError::InvalidQType(_) => RCODE::NotImplemented,
            _ => RCODE::FormatError,
        })?;
        let question = packet.questions.first().ok_or(RCODE::FormatError)?;
        let mut name = String::with_capacity(head.len());
        for label in question.qname.as_bytes() {
            // A dot within a label must not act as a separator.
            let bytes = label.iter().map(|byte| if *byte == b'.' { b'?' } else { *byte });
            name.extend(bytes.map(|byte| char::from(byte.to_ascii_lowercase())).chain(['.']));
        }
        name.pop();
        let is_internet_class = matches!(question.qclass, QCLASS::CLASS(CLASS::IN) | QCLASS::ANY);
        Ok(Self { head, name, kind: question.qtype, is_internet_class, edns })
    }
}

/// Splits a message after its first question, whose name cannot be compressed.
pub(crate) fn split_question(message: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut offset = HEADER_SIZE;
    while let size @ 1.. = *message.get(offset).filter(|size| **size < 64)? {
        offset += 1 + usize::from(size);
    }
    message.split_at_checked(offset + 5).filter(|_| offset - HEADER_SIZE < 255)
}
