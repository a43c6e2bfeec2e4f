//! The handshake messages: a [`PeerHello`], followed by a [`PeerWelcome`] or a
//! [`HandshakeRejection`].

use synod_base::{ClusterId, Decode, DecodeError, Encode, MemberId, Reader, encode_to_vec};
use synod_crypto::MemberIdentity;
use synod_peer_identity::{ExclusionReason, Incarnation, RollbackError};

use crate::frame::VERSION;

/// The payload limit until a peer has identified itself.
pub(crate) const HELLO_BYTES_MAX: usize = 1024;

/// The topic of a hello or welcome whose sender supports the report exchange.
pub(crate) const REPORTS_TOPIC: u16 = 1;

/// The placeholder incarnation of members with pinned keys. It is never checked.
pub(crate) const NO_INCARNATION: Incarnation = Incarnation::new(u64::MAX);

/// The first message on a connection, sent by the dialer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PeerHello {
    /// The sender, or `None` if it is not a member.
    pub(crate) from: Option<(MemberIdentity, Incarnation)>,
    /// The intended receiver, with the incarnation that the sender has recorded for it. `None`
    /// accepts any.
    pub(crate) to: Option<(MemberId, Option<Incarnation>)>,
    /// The highest feature level that the sender supports.
    pub(crate) feature_level: u32,
}

/// The response that accepts a hello.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PeerWelcome {
    pub(crate) incarnation: Incarnation,
    /// The highest feature level that the sender supports.
    pub(crate) feature_level: u32,
}

/// The flags that start a new member, when the binary runs as `synod` and as `etcd`.
pub(crate) const JOIN_HINT: &str =
    "with --join (when run as etcd: `etcdctl member add`, then --initial-cluster-state existing)";

/// The prefix of the rejection for a member of another cluster. Peers match this text, because
/// release 0.1.0 has no code for it.
const OTHER_CLUSTER_PREFIX: &str = "this is cluster";

/// The reason why a member rejects a connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HandshakeRejection {
    /// A member's progress is below its watermark: the highest progress that its peers have seen
    /// from it.
    #[error(
        "member {member} has gone back in time: its data directory is an old copy or a clone that ends at \
         {has}, and the member had reached {had}; unless the member runs elsewhere, remove it (`synod \
         member remove {member}`), then move the directory aside and start a new one {JOIN_HINT}. Keep \
         the directory if it has served clients since [SYN-0017]",
        member = .0.member, has = .0.actual, had = .0.expected
    )]
    RolledBack(RollbackError),
    /// A membership change removed the member.
    #[error(
        "member {0} was removed from the cluster permanently; to run a new one here, empty the \
         data directory and start {JOIN_HINT}. If it has the cluster's only authority.pem, keep \
         that file"
    )]
    Removed(MemberId),
    /// A member returned without its votes and acknowledged entries.
    #[error(
        "the data directory of member {0} was lost or replaced by an old copy, so it lacks \
         acknowledged writes; unless the member runs elsewhere, remove it (`synod member remove \
         {0}`), then move the directory aside and start a new one {JOIN_HINT}. Keep the directory \
         if it has served clients since. To start a new cluster from it, stop the old members \
         first [SYN-0017]"
    )]
    Replaced(MemberId),
    /// Another process runs as the same member, at the member's known address.
    #[error(
        "member {0} runs twice, from copies of one data directory, and the one at its known \
         address keeps running; to make the other a new member, empty its directory and start it \
         {JOIN_HINT} [SYN-0017]"
    )]
    Cloned(MemberId),
    /// Any other reason, such as a wrong cluster, member id or certificate.
    #[error("{0}")]
    Other(String),
}

impl HandshakeRejection {
    /// Returns the rejection for a permanently excluded member.
    pub(crate) fn excluded(member: MemberId, exclusion: ExclusionReason) -> Self {
        match exclusion {
            ExclusionReason::Removed => Self::Removed(member),
            ExclusionReason::Replaced => Self::Replaced(member),
        }
    }

    /// Rewrites an untrusted peer's rejection as a mere claim. It must not exclude this member, or
    /// read as advice to empty a directory.
    pub(crate) fn into_untrusted(self) -> Self {
        Self::Other(match self {
            Self::RolledBack(rollback) => {
                format!("the peer claims that member {} rolled back", rollback.member)
            }
            Self::Cloned(member) => format!("the peer claims that member {member} runs twice"),
            Self::Removed(member) => format!("the peer claims that member {member} was removed"),
            Self::Replaced(member) => format!("the peer claims that member {member} lost its data"),
            Self::Other(reason) => format!("the peer reports {reason:?}"),
        })
    }

    pub(crate) fn is_other_cluster(&self) -> bool {
        matches!(self, Self::Other(reason) if reason.starts_with(OTHER_CLUSTER_PREFIX))
    }

    /// Returns the reason if this rejection permanently excludes `member`.
    pub(crate) fn exclusion_of(&self, member: MemberId) -> Option<ExclusionReason> {
        match self {
            Self::Removed(rejected) if *rejected == member => Some(ExclusionReason::Removed),
            Self::Replaced(rejected) if *rejected == member => Some(ExclusionReason::Replaced),
            _ => None,
        }
    }
}

impl PeerHello {
    /// Checks that the hello is addressed to `own`, the local member, and matches the sender's
    /// certificate.
    ///
    /// `certificate_identity` is `None` if member certificates are not in use, and `Some(None)` if
    /// the sender presented none.
    pub(crate) fn check(
        &self,
        own: MemberIdentity,
        certificate_identity: Option<Option<MemberIdentity>>,
    ) -> Result<(), HandshakeRejection> {
        self.check_identity(own, certificate_identity).map_err(HandshakeRejection::Other)
    }

    fn check_identity(
        &self,
        own: MemberIdentity,
        certificate_identity: Option<Option<MemberIdentity>>,
    ) -> Result<(), String> {
        if let Some((from, _)) = self.from.filter(|(from, _)| from.cluster != own.cluster) {
            let (own, from) = (own.cluster, from.cluster);
            return Err(format!("{OTHER_CLUSTER_PREFIX} {own}, and you belong to {from}"));
        }
        if let Some((to, _)) = self.to.filter(|(to, _)| *to != own.member) {
            return Err(format!("this is member {}, not {to}: correct its address", own.member));
        }
        let Some((from, _)) = self.from else { return Ok(()) };
        if from.member == own.member {
            return Err(format!("both sides are member {}: one has the other's data", own.member));
        }
        match certificate_identity {
            Some(None) => Err("a member must present its certificate".into()),
            Some(Some(presented)) if presented != from => Err(format!(
                "your certificate is member {}'s, not {}'s",
                presented.member, from.member
            )),
            _ => Ok(()),
        }
    }
}

impl Encode for PeerHello {
    fn encode(&self, out: &mut Vec<u8>) {
        VERSION.encode(out);
        let from = self.from.map(|(from, incarnation)| ((from.cluster, from.member), incarnation));
        from.encode(out);
        self.to.encode(out);
        self.feature_level.encode(out);
    }
}

impl Decode for PeerHello {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        if u8::decode(input)? != VERSION {
            return Err(input.error("a hello of version 1"));
        }
        let from = Option::<((ClusterId, MemberId), Incarnation)>::decode(input)?;
        let from = from.map(|((cluster, member), incarnation)| {
            (MemberIdentity { cluster, member }, incarnation)
        });
        Ok(Self { from, to: Decode::decode(input)?, feature_level: Decode::decode(input)? })
    }
}

/// Encodes the response to a hello.
pub(crate) fn encode_response(response: &Result<PeerWelcome, HandshakeRejection>) -> Vec<u8> {
    match response {
        Ok(PeerWelcome { incarnation, feature_level }) => {
            encode_to_vec(&(0_u8, (*incarnation, *feature_level)))
        }
        Err(HandshakeRejection::Other(reason)) => encode_to_vec(&(1_u8, reason.clone())),
        Err(HandshakeRejection::Replaced(member)) => encode_to_vec(&(2_u8, *member)),
        Err(HandshakeRejection::Removed(member)) => encode_to_vec(&(3_u8, *member)),
        Err(HandshakeRejection::RolledBack(rollback)) => encode_to_vec(&(4_u8, *rollback)),
        Err(HandshakeRejection::Cloned(member)) => encode_to_vec(&(5_u8, *member)),
    }
}

pub(crate) fn decode_response(
    bytes: &[u8],
) -> Result<Result<PeerWelcome, HandshakeRejection>, DecodeError> {
    let mut input = Reader::new(bytes);
    let start = input.clone();
    let response = match u8::decode(&mut input)? {
        0 => Ok(PeerWelcome {
            incarnation: Decode::decode(&mut input)?,
            feature_level: Decode::decode(&mut input)?,
        }),
        1 => Err(HandshakeRejection::Other(Decode::decode(&mut input)?)),
        2 => Err(HandshakeRejection::Replaced(Decode::decode(&mut input)?)),
        3 => Err(HandshakeRejection::Removed(Decode::decode(&mut input)?)),
        4 => Err(HandshakeRejection::RolledBack(Decode::decode(&mut input)?)),
        5 => Err(HandshakeRejection::Cloned(Decode::decode(&mut input)?)),
        _ => return Err(start.error("a handshake response")),
    };
    input.finish()?;
    Ok(response)
}

#[cfg(test)]
mod tests {
    use synod_base::decode_all;

    use super::*;

    const OLD: Incarnation = Incarnation::new(4);
    const NEW: Incarnation = Incarnation::new(5);

    fn identity(cluster: u64, member: u64) -> MemberIdentity {
        MemberIdentity { cluster: ClusterId::new(cluster), member: MemberId::new(member) }
    }

    #[test]
    fn golden_bytes() {
        let to = Some((MemberId::new(2), Some(NEW)));
        let hello = PeerHello { from: Some((identity(9, 1), OLD)), to, feature_level: 3 };
        let mut bytes = vec![1, 1, 9, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0];
        bytes.extend([4, 0, 0, 0, 0, 0, 0, 0]);
        bytes.extend([1, 2, 0, 0, 0, 0, 0, 0, 0, 1, 5, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0]);
        assert_eq!(encode_to_vec(&hello), bytes);
        assert_eq!(decode_all::<PeerHello>(&bytes).unwrap(), hello);
        let welcome = PeerWelcome { incarnation: NEW, feature_level: 7 };
        for (response, bytes) in [
            (Ok(welcome), &[0, 5, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0][..]),
            (Err(HandshakeRejection::Other("no".to_owned())), &[1, 2, 0, 0, 0, b'n', b'o']),
            (Err(HandshakeRejection::Replaced(MemberId::new(2))), &[2, 2, 0, 0, 0, 0, 0, 0, 0]),
            (Err(HandshakeRejection::Removed(MemberId::new(2))), &[3, 2, 0, 0, 0, 0, 0, 0, 0]),
        ] {
            assert_eq!(encode_response(&response), bytes);
            assert_eq!(decode_response(bytes).unwrap(), response);
        }
    }

    #[test]
    fn reports_each_mismatch() {
        let own = identity(1, 1);
        let hello = |from: Option<_>, to: u64, expected| PeerHello {
            from: from.map(|from| (from, OLD)),
            to: Some((MemberId::new(to), expected)),
            feature_level: 1,
        };
        let check = |hello: PeerHello, certificate_identity, expected_error: Option<&str>| {
            let actual_error =
                hello.check(own, certificate_identity).err().map(|rejection| rejection.to_string());
            let is_match = match (&actual_error, expected_error) {
                (None, None) => true,
                (Some(actual_error), Some(expected_error)) => actual_error.contains(expected_error),
                _ => false,
            };
            assert!(is_match, "{actual_error:?}, not {expected_error:?}");
        };
        let two = Some(identity(1, 2));
        check(hello(two, 1, None), None, None);
        check(hello(two, 1, Some(NEW)), Some(two), None);
        check(hello(None, 1, None), Some(None), None);
        check(hello(two, 3, Some(OLD)), None, Some("correct its address"));
        check(hello(Some(identity(2, 2)), 1, Some(OLD)), None, Some("you belong to"));
        check(hello(Some(own), 1, None), None, Some("both sides"));
        check(hello(two, 1, None), Some(None), Some("present its certificate"));
        check(hello(two, 1, None), Some(Some(identity(1, 3))), Some("your certificate is"));
        // Incarnations are checked in a later step.
        check(hello(two, 1, Some(OLD)), None, None);
    }
}
