//! The members and clients of a cluster, each with a public key (§2).
//!
//! With n members, f = ⌊(n − 1) / 3⌋ may be faulty. A quorum is large enough that any two share an
//! honest member, and small enough that the honest members alone form one. For n = 3f + 1 that is
//! 2f + 1.
//!
//! Clients are listed too. If any key could write, a single faulty member could invent a client.

use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use synod_base::{Decode, DecodeError, Encode, MemberId, Reader, fields, variants};
use thiserror::Error as ThisError;

use crate::hash::Hash;
use crate::keys::PublicKey;
use crate::numbers::View;

/// The members and clients of one epoch, each sorted by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Roster {
    cluster: String,
    members: Vec<RosterMember>,
    clients: Vec<RosterClient>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RosterMember {
    /// Stable across key rotations.
    pub id: MemberId,
    pub name: String,
    pub key: PublicKey,
    /// `host:port` for other members.
    pub peer_address: String,
    /// `host:port` for native clients.
    pub client_address: String,
    /// The member's administrator; empty if unspecified.
    pub operator: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RosterClient {
    pub name: String,
    pub key: PublicKey,
    pub access: AccessLevel,
}

/// The operations that a key may request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessLevel {
    Read,
    Write,
}

/// A roster is invalid, or is not a valid successor to another roster.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
pub enum RosterError {
    #[error("a roster has at most {} clients, not {count}", Roster::CLIENTS_MAX)]
    TooManyClients { count: usize },
    #[error(
        "PBFT needs {} to {} members, not {count}: with 3f + 1 members, f may lie",
        Roster::MEMBERS_MIN,
        Roster::MEMBERS_MAX
    )]
    InvalidMemberCount { count: usize },
    #[error("two {what} have the same {attribute}, {value}: give each its own")]
    Duplicate { what: &'static str, attribute: &'static str, value: String },
    #[error("one change may add one member's key and remove one; make several changes in a row")]
    TooManyChanges,
    #[error("the new roster is the same as the old one, or belongs to another cluster")]
    NotASuccessor,
}

impl RosterMember {
    /// Derives the id of the member with this name.
    #[must_use]
    pub fn id_of(name: &str) -> MemberId {
        let hash = Hash::of("member", &name.to_string());
        MemberId::new(u64::from_le_bytes(core::array::from_fn(|index| hash.0[index])))
    }
}

impl Roster {
    pub const CLIENTS_MAX: usize = 1024;
    /// Kept small because the message count is quadratic in the number of members.
    pub const MEMBERS_MAX: usize = 16;
    pub const MEMBERS_MIN: usize = 4;

    /// # Errors
    /// Fails if the number of members or clients is out of range, or a name, id or key is
    /// duplicated.
    pub fn new(
        cluster: String,
        mut members: Vec<RosterMember>,
        mut clients: Vec<RosterClient>,
    ) -> Result<Self, RosterError> {
        if !(Self::MEMBERS_MIN..=Self::MEMBERS_MAX).contains(&members.len()) {
            return Err(RosterError::InvalidMemberCount { count: members.len() });
        }
        if clients.len() > Self::CLIENTS_MAX {
            return Err(RosterError::TooManyClients { count: clients.len() });
        }
        check_distinct("members", "name", members.iter().map(|member| &member.name))?;
        check_distinct("members", "id", members.iter().map(|member| member.id))?;
        check_distinct("members", "key", members.iter().map(|member| member.key))?;
        check_distinct("clients", "name", clients.iter().map(|client| &client.name))?;
        check_distinct("clients", "key", clients.iter().map(|client| client.key))?;
        members.sort_by(|one, other| one.name.cmp(&other.name));
        clients.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(Self { cluster, members, clients })
    }

    /// Returns the cluster's name.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    #[must_use]
    pub fn members(&self) -> &[RosterMember] {
        &self.members
    }

    #[must_use]
    pub fn clients(&self) -> &[RosterClient] {
        &self.clients
    }

    #[must_use]
    pub fn member(&self, id: MemberId) -> Option<&RosterMember> {
        self.members.iter().find(|member| member.id == id)
    }

    #[must_use]
    pub fn member_by_key(&self, key: PublicKey) -> Option<&RosterMember> {
        self.members.iter().find(|member| member.key == key)
    }

    /// Returns a key's access level. A member may read, and may write only if its key is also
    /// listed as a client.
    #[must_use]
    pub fn access(&self, key: PublicKey) -> Option<AccessLevel> {
        let client = self.clients.iter().find(|client| client.key == key);
        client.map(|client| client.access).or(self.member_by_key(key).map(|_| AccessLevel::Read))
    }

    /// Returns f, the number of faulty members tolerated.
    #[must_use]
    pub fn max_faulty(&self) -> usize {
        (self.members.len() - 1) / 3
    }

    /// Returns f + 1, the smallest number of members that must include an honest one.
    #[must_use]
    pub fn weak_quorum(&self) -> usize {
        self.max_faulty() + 1
    }

    /// Returns the quorum size: 2f + 1, or more if there are more than 3f + 1 members.
    #[must_use]
    pub fn quorum(&self) -> usize {
        (self.members.len() + self.max_faulty() + 1).div_ceil(2)
    }

    /// Returns the primary of `view`. Members rotate in name order.
    #[must_use]
    pub fn primary(&self, view: View) -> &RosterMember {
        &self.members[(view.get() % self.members.len() as u64) as usize]
    }

    #[must_use]
    pub fn digest(&self) -> Hash {
        Hash::of("roster", self)
    }

    /// Checks that `next` may follow this roster. Enough members must remain to attest the state
    /// that a new member fetches.
    ///
    /// # Errors
    /// Fails if `next` is identical, belongs to another cluster, or adds or removes more than one
    /// member key.
    pub fn check_successor(&self, next: &Self) -> Result<(), RosterError> {
        if self == next || self.cluster != next.cluster {
            return Err(RosterError::NotASuccessor);
        }
        let count_only_in = |one: &Self, other: &Self| {
            let stays = |member: &&RosterMember| {
                other.member(member.id).is_some_and(|counterpart| counterpart.key == member.key)
            };
            one.members.len() - one.members.iter().filter(stays).count()
        };
        if count_only_in(self, next) > 1 || count_only_in(next, self) > 1 {
            return Err(RosterError::TooManyChanges);
        }
        Ok(())
    }
}

fn check_distinct<T: Ord + ToString>(
    what: &'static str,
    attribute: &'static str,
    values: impl Iterator<Item = T>,
) -> Result<(), RosterError> {
    let mut seen = BTreeSet::new();
    for value in values {
        if let Some(value) = seen.replace(value) {
            return Err(RosterError::Duplicate { what, attribute, value: value.to_string() });
        }
    }
    Ok(())
}

fields!(RosterMember { id, name, key, peer_address, client_address, operator });
fields!(RosterClient { name, key, access });
variants!(AccessLevel, "a client's access" { 0 => Read, 1 => Write });

impl Encode for Roster {
    fn encode(&self, out: &mut Vec<u8>) {
        self.cluster.encode(out);
        self.members.encode(out);
        self.clients.encode(out);
    }
}

impl Decode for Roster {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let start = input.clone();
        let cluster = String::decode(input)?;
        let (members, clients) =
            (Vec::<RosterMember>::decode(input)?, Vec::<RosterClient>::decode(input)?);
        let is_sorted = members.is_sorted_by_key(|member| &member.name)
            && clients.is_sorted_by_key(|client| &client.name);
        let roster = Self::new(cluster, members, clients).ok().filter(|_| is_sorted);
        roster.ok_or(start.error("a roster"))
    }
}
