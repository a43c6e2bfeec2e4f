//! The values of the tree's keys.
//!
//! Each starts with a format byte. Numbers are LEB128, because a tree may have millions of nodes in
//! memory. A value that cannot be decoded counts as absent.

use alloc::vec::Vec;

use synod_base::{Bytes, Reader, Revision};

use crate::{PasswordHash, SessionId, StoredAcl};

const FORMAT: u8 = 1;

/// The event that ends a node's life, besides a client's deletion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeKind {
    /// The deletion of its last child.
    Container,
    /// The end of this session.
    Ephemeral(SessionId),
    #[default]
    Persistent,
    /// This many milliseconds without a change of its data, if it has no children.
    Ttl(u64),
}

/// The fields of a node that do not change with its children.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeRecord<'a> {
    pub kind: NodeKind,
    pub czxid: Revision,
    pub mzxid: Revision,
    pub ctime_ms: u64,
    pub mtime_ms: u64,
    pub version: i32,
    pub aversion: i32,
    pub acl: StoredAcl<'a>,
    /// The protocol distinguishes null from empty data.
    pub data: Option<&'a [u8]>,
}

impl<'a> NodeRecord<'a> {
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let (kind, parameter) = match self.kind {
            NodeKind::Persistent => (0, 0),
            NodeKind::Ephemeral(session) => (1, session.get()),
            NodeKind::Container => (2, 0),
            NodeKind::Ttl(ttl_ms) => (3, ttl_ms),
        };
        let numbers = [
            kind << 1 | u64::from(self.data.is_some()),
            parameter,
            self.czxid.get(),
            self.mzxid.get().wrapping_sub(self.czxid.get()),
            self.ctime_ms,
            self.mtime_ms.wrapping_sub(self.ctime_ms),
            self.version.cast_unsigned().into(),
            self.aversion.cast_unsigned().into(),
            self.acl.0.len() as u64,
        ];
        encode(&numbers, &[self.acl.0, self.data.unwrap_or_default()])
    }

    #[must_use]
    pub fn decode(value: &'a [u8]) -> Option<Self> {
        let ([kind, parameter, czxid, mzxid, ctime_ms, mtime_ms, version, aversion, acl_len], rest) =
            decode(value)?;
        let (acl, data) = rest.split_at_checked(usize::try_from(acl_len).ok()?)?;
        Some(Self {
            kind: match kind >> 1 {
                0 => NodeKind::Persistent,
                1 => NodeKind::Ephemeral(SessionId::new(parameter)),
                2 => NodeKind::Container,
                3 => NodeKind::Ttl(parameter),
                _ => return None,
            },
            czxid: Revision::new(czxid),
            mzxid: Revision::new(czxid.wrapping_add(mzxid)),
            ctime_ms,
            mtime_ms: ctime_ms.wrapping_add(mtime_ms),
            version: signed(version)?,
            aversion: signed(aversion)?,
            acl: StoredAcl(acl),
            data: (kind & 1 == 1).then_some(data),
        })
    }
}

/// A node's counters of children. They have their own key, so that a create does not copy the
/// parent's data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChildrenRecord {
    /// The number of children ever created, which is the next sequence number. It wraps.
    pub creates: i32,
    pub count: i32,
    pub pzxid: Revision,
}

impl ChildrenRecord {
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let [creates, count] = [self.creates, self.count].map(|it| it.cast_unsigned().into());
        encode(&[creates, count, self.pzxid.get()], &[])
    }

    #[must_use]
    pub fn decode(value: &[u8]) -> Option<Self> {
        let ([creates, count, pzxid], _) = decode(value)?;
        Some(Self { creates: signed(creates)?, count: signed(count)?, pzxid: Revision::new(pzxid) })
    }
}

/// A session. Its key is attached to the lease with the session's id. The session has ended if the
/// key has no lease, or an empty value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionRecord {
    pub timeout_ms: u32,
    pub password: PasswordHash,
}

impl SessionRecord {
    #[must_use]
    pub fn encode(&self) -> Bytes {
        encode(&[self.timeout_ms.into()], &[&self.password.0])
    }

    #[must_use]
    pub fn decode(value: &[u8]) -> Option<Self> {
        let ([timeout_ms], password) = decode(value)?;
        let password = PasswordHash(password.try_into().ok()?);
        Some(Self { timeout_ms: timeout_ms.try_into().ok()?, password })
    }
}

fn encode(numbers: &[u64], tail: &[&[u8]]) -> Bytes {
    let tail_len: usize = tail.iter().map(|part| part.len()).sum();
    let mut out = Vec::with_capacity(1 + 10 * numbers.len() + tail_len);
    out.push(FORMAT);
    for mut number in numbers.iter().copied() {
        while number >= 0x80 {
            out.push(number as u8 | 0x80);
            number >>= 7;
        }
        out.push(number as u8);
    }
    tail.iter().for_each(|part| out.extend_from_slice(part));
    out.into()
}

/// Returns a record's numbers, and the bytes after them.
fn decode<const N: usize>(value: &[u8]) -> Option<([u64; N], &[u8])> {
    let mut input = Reader::new(value.strip_prefix(&[FORMAT])?);
    let mut numbers = [0; N];
    for number in &mut numbers {
        for shift in (0..).step_by(7) {
            let [byte] = input.array().ok()?;
            *number |= u64::from(byte & 0x7f).checked_shl(shift)?;
            if byte < 0x80 {
                break;
            }
        }
    }
    Some((numbers, input.take(input.remaining()).ok()?))
}

fn signed(number: u64) -> Option<i32> {
    u32::try_from(number).ok().map(u32::cast_signed)
}

#[cfg(test)]
mod tests {
    use synod_base::hex;

    use super::*;

    #[test]
    fn record_format_is_stable() {
        let node = NodeRecord {
            kind: NodeKind::Ephemeral(SessionId::new(300)),
            czxid: Revision::new(5),
            mzxid: Revision::new(7),
            ctime_ms: 10,
            mtime_ms: 13,
            version: 4,
            aversion: -1,
            acl: StoredAcl(b"A"),
            data: Some(b"D"),
        };
        assert_eq!(hex(&node.encode()), "0103ac0205020a0304ffffffff0f014144");
        assert_eq!(NodeRecord::decode(&node.encode()), Some(node));

        let children = ChildrenRecord { creates: 3, count: 2, pzxid: Revision::new(128) };
        assert_eq!(hex(&children.encode()), "0103028001");
        assert_eq!(ChildrenRecord::decode(&children.encode()), Some(children));

        let session = SessionRecord { timeout_ms: 100, password: PasswordHash([7; 32]) };
        assert_eq!(hex(&session.encode()), alloc::format!("0164{}", "07".repeat(32)));
        assert_eq!(SessionRecord::decode(&session.encode()), Some(session));
    }

    #[test]
    fn null_data_differs_from_empty_data() {
        for data in [None, Some(&[][..])] {
            let value = NodeRecord { data, ..NodeRecord::default() }.encode();
            assert_eq!(NodeRecord::decode(&value).unwrap().data, data);
        }
    }

    #[test]
    fn damaged_record_is_absent() {
        let value = NodeRecord { acl: StoredAcl(b"acl"), ..NodeRecord::default() }.encode();
        assert!((0..value.len()).all(|len| NodeRecord::decode(&value[..len]).is_none()));
        assert_eq!(NodeRecord::decode(&[[FORMAT].as_slice(), &[0xff; 40]].concat()), None);
    }
}
