//! Reads queries and writes responses (RFC 1035 §4.1).

use std::net::Ipv4Addr;

pub(super) const NO_ERROR: u8 = 0;
pub(super) const SERVER_FAILURE: u8 = 2;
pub(super) const NAME_ERROR: u8 = 3;

const HEADER_SIZE: usize = 12;
const TYPE_A_CLASS_IN: [u8; 4] = [0, 1, 0, 1];
/// Short, because `<slot>.<service>` changes with each instance.
const TTL_SECONDS: u32 = 1;

pub(super) struct DnsQuery<'a> {
    /// In lower case, without a final dot.
    pub(super) name: String,
    /// The header and the question.
    head: &'a [u8],
}

impl<'a> DnsQuery<'a> {
    /// Accepts only a standard query with one question.
    pub(super) fn parse(message: &'a [u8]) -> Option<Self> {
        let [_, _, 0..8, _, 0, 1, ..] = message else { return None };
        let (mut labels, mut offset) = (Vec::new(), HEADER_SIZE);
        while let size @ 1.. = usize::from(*message.get(offset).filter(|size| **size < 64)?) {
            labels.push(String::from_utf8_lossy(message.get(offset + 1..=offset + size)?));
            offset += 1 + size;
        }
        Some(Self { name: labels.join(".").to_ascii_lowercase(), head: message.get(..offset + 5)? })
    }

    /// Includes `address` only if the query asks for an A record.
    pub(super) fn respond(&self, code: u8, address: Option<Ipv4Addr>) -> Vec<u8> {
        let mut response = self.head.to_vec();
        // Set QR, AA and RA, and keep RD. Go rejects an empty response without AA and RA.
        response[2] = 0x84 | (response[2] & 1);
        response[3] = 0x80 | code;
        response[6..HEADER_SIZE].fill(0);
        if let Some(address) = address.filter(|_| self.head.ends_with(&TYPE_A_CLASS_IN)) {
            response[7] = 1;
            // The record's name is a pointer to the question's.
            response.extend([0xc0, HEADER_SIZE as u8]);
            response.extend(TYPE_A_CLASS_IN);
            response.extend(TTL_SECONDS.to_be_bytes());
            response.extend([0, 4]);
            response.extend(address.octets());
        }
        response
    }

    /// Returns the A records among the answers of `response`, which include those of aliases.
    pub(super) fn addresses_in(&self, response: &[u8]) -> Vec<Ipv4Addr> {
        let Some(&[high, low]) = response.get(6..8) else { return Vec::new() };
        let mut rest = response.get(self.head.len()..).unwrap_or_default();
        let records = (0..u16::from_be_bytes([high, low])).map_while(|_| {
            // A name ends with an empty label or with a pointer.
            while let size @ 1..64 = usize::from(*rest.first()?) {
                rest = rest.get(1 + size..)?;
            }
            let after_name = rest.get(if rest[0] == 0 { 1 } else { 2 }..)?;
            let (fields, after) = after_name.split_first_chunk::<10>()?;
            let data;
            (data, rest) =
                after.split_at_checked(u16::from_be_bytes([fields[8], fields[9]]).into())?;
            Some(<[u8; 4]>::try_from(data).ok().filter(|_| fields.starts_with(&TYPE_A_CLASS_IN)))
        });
        records.flatten().map(Ipv4Addr::from).collect()
    }

    /// Returns whether `response` settles this query, so that no other server needs to be asked.
    pub(super) fn is_answered_by(&self, response: &[u8]) -> bool {
        response.starts_with(&self.head[..2])
            && response.get(3).is_some_and(|flags| matches!(flags & 0xf, NO_ERROR | NAME_ERROR))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUERY: &[u8] = b"id\x01\x20\0\x01\0\0\0\0\0\x01\x010\x02Db\0\0\x01\0\x01";

    #[test]
    fn answers_only_a_queries_with_the_address() {
        let address = Some(Ipv4Addr::new(1, 2, 3, 4));
        let mut message = [QUERY, b"\0\0\x29\x04\xd0\0\0\0\0\0\0"].concat();
        let query = DnsQuery::parse(&message).unwrap();
        assert_eq!(query.name, "0.db");
        let expected = b"id\x85\x80\0\x01\0\x01\0\0\0\0\x010\x02Db\0\0\x01\0\x01\
            \xc0\x0c\0\x01\0\x01\0\0\0\x01\0\x04\x01\x02\x03\x04";
        assert_eq!(query.respond(NO_ERROR, address), expected);
        message[QUERY.len() - 3] = 28;
        let expected = b"id\x85\x80\0\x01\0\0\0\0\0\0\x010\x02Db\0\0\x1c\0\x01";
        assert_eq!(DnsQuery::parse(&message).unwrap().respond(NO_ERROR, address), expected);
    }

    #[test]
    fn finds_addresses_behind_an_alias() {
        let response = b"id\x81\x80\0\x01\0\x02\0\0\0\0\x010\x02Db\0\0\x01\0\x01\
            \xc0\x0c\0\x05\0\x01\0\0\0\x01\0\x04\x01x\xc0\x0e\
            \x01x\x02db\0\0\x01\0\x01\0\0\0\x01\0\x04\x01\x02\x03\x04";
        let query = DnsQuery::parse(QUERY).unwrap();
        assert_eq!(query.addresses_in(response), [Ipv4Addr::new(1, 2, 3, 4)]);
        assert!((0..response.len()).all(|size| query.addresses_in(&response[..size]).is_empty()));
    }

    #[test]
    fn rejects_malformed_queries() {
        assert!((0..QUERY.len()).all(|size| DnsQuery::parse(&QUERY[..size]).is_none()));
        for (offset, byte) in [(2, 0x81), (2, 0x28), (5, 2), (12, 0xc0), (12, 63)] {
            let mut message = QUERY.to_vec();
            message[offset] = byte;
            assert!(DnsQuery::parse(&message).is_none(), "{offset} {byte}");
        }
    }
}
