//! Keys, rosters and members to test with.

use std::time::Duration;

use synod_base::{MemberId, Time};
use synod_pbft::{
    AccessLevel, Committee, EpochChain, Hash, Pbft, PbftOptions, PbftStartState, PbftVote,
    PublicKey, QuorumCertificate, Roster, RosterClient, RosterMember, Signature, SignatureClaim,
    SignedVote, Signer, Verifier,
};

/// A fake key whose signature is the hash followed by the key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FakeKey(pub(crate) u8);

pub(crate) const CLIENT: FakeKey = FakeKey(100);

/// The initial wall-clock time.
pub(crate) const START: Time = Time::from_nanos(1_700_000_000_000_000_000);

impl Verifier for FakeKey {
    fn verify(&self, claim: &SignatureClaim) -> bool {
        FakeKey(claim.key.0[0]).sign(&claim.hash) == claim.signature
    }
}

impl Signer for FakeKey {
    fn public_key(&self) -> PublicKey {
        PublicKey([self.0; 32])
    }

    fn sign(&self, hash: &Hash) -> Signature {
        Signature(std::array::from_fn(|index| hash.0.get(index).copied().unwrap_or(self.0)))
    }
}

pub(crate) fn id(number: u8) -> MemberId {
    MemberId::new(number.into())
}

pub(crate) fn time_at_second(seconds: u64) -> Time {
    START + Duration::from_secs(seconds)
}

pub(crate) fn member(number: u8) -> RosterMember {
    RosterMember {
        id: id(number),
        name: format!("n{number:02}"),
        key: FakeKey(number).public_key(),
        peer_address: format!("n{number}:1"),
        client_address: format!("n{number}:2"),
        operator: String::new(),
    }
}

pub(crate) fn roster(numbers: impl IntoIterator<Item = u8>) -> Roster {
    let client =
        RosterClient { name: "app".into(), key: CLIENT.public_key(), access: AccessLevel::Write };
    let members = numbers.into_iter().map(member).collect();
    Roster::new("test".into(), members, vec![client]).expect("valid roster")
}

/// Returns the founding committee of members 1 to 4.
pub(crate) fn founders() -> Committee {
    EpochChain::new(roster(1..=4)).first().clone()
}

pub(crate) fn signed(number: u8, vote: PbftVote) -> SignedVote {
    SignedVote {
        vote,
        voter: id(number),
        signature: FakeKey(number).sign(&vote.hash(founders().cluster)),
    }
}

/// Returns a certificate signed by members 1 to 3.
pub(crate) fn certificate(vote: PbftVote) -> QuorumCertificate {
    let signatures = (1..=3).map(|number| (id(number), signed(number, vote).signature)).collect();
    QuorumCertificate { vote, signatures }
}

/// Starts a founding member with an empty disk.
pub(crate) fn open(number: u8, options: PbftOptions) -> Pbft {
    let start_state = PbftStartState {
        id: id(number),
        signer: Box::new(FakeKey(number)),
        epochs: EpochChain::new(roster(1..=4)),
        snapshot: None,
        journal: Vec::new(),
        wall: START,
    };
    Pbft::open(Time::ZERO, options, start_state)
}
