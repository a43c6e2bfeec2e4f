//! Becoming a member of a running cluster.
//!
//! One that wants to join asks any member at its peer address. It is added, or takes the place that
//! was made for it: one with its peer URLs and without a name, since nobody has started there yet.
//! Where members have certificates it shows a join token, which also told it whom to trust, and gets
//! a certificate for its key.

use std::time::{Duration, SystemTime};

use synod_base::{ClusterId, Decode, DecodeError, Encode, MemberId, Reader, decode_all};
use synod_crypto::{
    Credentials, HostCredentials, JoinToken, JoinTokens, MemberIdentity, MemberKey, Trust,
};
use synod_net::{JoinError, JoinSecurity};
use synod_replica::Identity;
use synod_store::{
    ChangeError, Check, Compare, Consistency, Error, KeyRange, NewMember, Op, Ordering, Put,
    RangeRequest, Revision, SYNOD, Store, Txn,
};
use thiserror::Error as ThisError;

use crate::beginning::{Addresses, Beginning};
use crate::desk::{Desk, topic};
use crate::question::{Question, Reply};
use crate::roster::Roster;
use crate::store::MemberStore;
use crate::url::{is_same_place, split_url};

const VERSION: u8 = 1;

/// Where the tokens are that were given out and not used.
const TOKENS: &str = "join-tokens";

/// Adding a member takes a few round trips, or an election.
const PATIENCE: Duration = Duration::from_secs(15);

/// What a member that wants to join says of itself.
#[derive(Clone, Debug)]
#[must_use]
pub struct JoinRequest {
    /// Where the others will reach it.
    pub peer_urls: Vec<String>,
    /// What lets it in, where members have certificates.
    pub token: Option<JoinToken>,
    /// What it shows, where members have certificates of an operator's.
    pub hosts: Option<HostCredentials>,
    /// Whether to add it if no place was made for it.
    pub may_add: bool,
    /// The newest feature level that it will understand.
    pub feature_level: u32,
    /// Whether a cluster without certificates may be asked beyond this machine.
    pub is_open: bool,
}

/// Why a member could not join.
#[derive(Debug, ThisError)]
#[non_exhaustive]
pub enum JoinFailure {
    /// No member could be asked.
    #[error(transparent)]
    Ask(#[from] synod_net::JoinError),
    /// The answer is of no use.
    #[error("the answer can't be read: {0}")]
    Answer(String),
    /// The key or certificate is of no use.
    #[error(transparent)]
    Certificate(#[from] synod_crypto::Error),
    /// The cluster can't let anybody in now. Ask again.
    #[error("the cluster can't let anybody in now: {0}")]
    Busy(String),
    /// The cluster said no.
    #[error("the cluster refused: {0}")]
    Refused(String),
}

/// What is sent.
pub(crate) struct Asked {
    pub(crate) peer_urls: Vec<String>,
    pub(crate) token: Option<String>,
    /// A certificate request.
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) may_add: bool,
    /// What it understands.
    pub(crate) feature_level: u32,
}

/// What is answered.
pub(crate) struct Joined {
    pub(crate) cluster: ClusterId,
    pub(crate) member: MemberId,
    pub(crate) addresses: Addresses,
    /// Its certificate and the authority's.
    pub(crate) certificates: Vec<Vec<u8>>,
}

/// Why nobody is let in.
pub(crate) struct No {
    reason: String,
    /// Whether asking again may help.
    is_for_now: bool,
}

/// Asks the member at `address` (`host:port`) to be let in. Returns what the member begins with, and
/// its credentials where members have such. Needs a tokio runtime.
///
/// # Errors
/// When no answer comes, or the cluster refuses. It may have been added even so; asking again finds
/// the place.
pub async fn join(
    address: &str,
    request: JoinRequest,
) -> Result<(Beginning, Option<Credentials>), JoinFailure> {
    let JoinRequest { peer_urls, token, hosts, may_add, feature_level, is_open } = request;
    let key = token.is_some().then(MemberKey::create).transpose()?;
    let security = match (&token, hosts) {
        (Some(token), _) => JoinSecurity::Trust(Trust::Digest(token.authority())),
        (None, Some(credentials)) => JoinSecurity::Hosts(credentials),
        (None, None) if is_open => JoinSecurity::None,
        (None, None) => JoinSecurity::LoopbackOnly,
    };
    let asked = Asked {
        peer_urls,
        token: token.map(|token| token.to_string()),
        key: key.as_ref().map(MemberKey::request).transpose()?,
        may_add,
        feature_level,
    };
    let asked = synod_base::encode_to_vec(&asked);
    let answer = synod_net::ask_to_join(address, security, topic::JOIN, &asked, PATIENCE).await;
    let answer = answer.map_err(|error| match error {
        JoinError::Refused { reason, .. } => JoinFailure::Refused(reason),
        error => error.into(),
    })?;
    let joined = decode_answer(&answer).map_err(|error| JoinFailure::Answer(error.to_string()))?;
    let joined = joined.map_err(|No { reason, is_for_now }| match is_for_now {
        true => JoinFailure::Busy(reason),
        false => JoinFailure::Refused(reason),
    })?;
    let identity = Identity { cluster: joined.cluster, member: joined.member };
    let certificates = joined.certificates.into_iter().map(Into::into).collect();
    let credentials = key.map(|key| key.with_certificates(certificates)).transpose()?;
    Ok((Beginning::joining(identity, joined.addresses), credentials))
}

/// Answers one that wants to join.
pub(crate) async fn answer(desk: &Desk, question: &[u8]) -> Vec<u8> {
    let answer = match decode_all::<Asked>(question) {
        Ok(asked) => let_in(desk, asked).await,
        Err(error) => Err(format!("the question can't be read: {error}").into()),
    };
    encode_answer(&answer)
}

pub(crate) fn encode_answer(answer: &Result<Joined, No>) -> Vec<u8> {
    let mut out = vec![VERSION];
    answer.is_ok().encode(&mut out);
    match answer {
        Ok(joined) => joined.encode(&mut out),
        Err(No { reason, is_for_now }) => {
            reason.encode(&mut out);
            is_for_now.encode(&mut out);
        }
    }
    out
}

async fn let_in(desk: &Desk, asked: Asked) -> Result<Joined, No> {
    let store = MemberStore::new(desk.leader.clone());
    let view = desk.leader.view().await?;
    if asked.feature_level < view.feature_level {
        return Err(format!(
            "the cluster has feature level {}, and that release understands {}: start a newer one",
            view.feature_level, asked.feature_level
        )
        .into());
    }
    let member = match desk.is_guarded {
        true => place_for_token(desk, &store, &asked).await?,
        false => place(desk, &store, &asked).await?.member(),
    };
    let records = Roster::read(&store, Consistency::Linearizable).await?.records.into_iter();
    // A restored cluster still has the records of the old one's members.
    let members: Vec<MemberId> = desk.leader.view().await?.membership.members().collect();
    let others = records.filter(|(id, _)| *id != member && members.contains(id));
    let addresses = others.map(|(id, of)| (id, of.peer_urls));
    let certificates = match (desk.authority(), asked.key) {
        (Some(authority), Some(key)) if desk.is_guarded => {
            let hosts: Vec<String> = asked.peer_urls.iter().filter_map(|url| host(url)).collect();
            let identity = MemberIdentity { cluster: desk.cluster, member };
            authority.issue_to(identity, &key, &hosts).map_err(|error| error.to_string())?
        }
        _ => Vec::new(),
    };
    Ok(Joined {
        cluster: desk.cluster,
        member,
        addresses: addresses.collect(),
        certificates: certificates.iter().map(|certificate| certificate.to_vec()).collect(),
    })
}

fn host(url: &str) -> Option<String> {
    split_url(url).ok().map(|(host, _, _)| host.to_owned())
}

/// A place in the cluster for one that joins.
enum Place {
    Added(MemberId),
    Found(MemberId),
}

impl Place {
    fn member(&self) -> MemberId {
        let (Self::Added(member) | Self::Found(member)) = self;
        *member
    }
}

/// A place for one that shows a token. The token is used up only once there is the place: until then it is
/// good for another try.
async fn place_for_token(desk: &Desk, store: &MemberStore, asked: &Asked) -> Result<MemberId, No> {
    let authority = desk.authority();
    authority.ok_or("this member can't sign certificates; ask the one that made the token")?;
    let token = asked.token.as_ref();
    let token = token.ok_or("a join token is needed: `synod member invite` makes one")?;
    let token: JoinToken =
        token.parse().map_err(|error: synod_crypto::TokenError| error.to_string())?;
    // Two that show the same token would otherwise both get a place. Whoever waited here might be gone
    // before its turn.
    let Ok(_turn) = desk.letting_in.try_lock() else {
        return Err(No { reason: "another member is being let in".into(), is_for_now: true });
    };
    let redeem = |tokens: &mut JoinTokens| {
        tokens.redeem(&token, SystemTime::now()).map_err(|error| error.to_string())
    };
    redeem(&mut read_tokens(store).await?.0)?;
    let place = place(desk, store, asked).await?;
    if let Err(no) = change_tokens(store, redeem).await {
        if let Place::Added(member) = place
            && let Err(error) = desk.leader.ask(Question::RemoveMember(member)).await
        {
            tracing::warn!(%member, %error, "a place was made for nobody: remove the member");
        }
        return Err(no);
    }
    Ok(place.member())
}

/// The place that was made for a member with these URLs, or a new one.
async fn place(desk: &Desk, store: &MemberStore, asked: &Asked) -> Result<Place, No> {
    let Asked { peer_urls, may_add, .. } = asked;
    let roster = Roster::read(store, Consistency::Linearizable).await?;
    let membership = desk.leader.view().await?.membership;
    let members: Vec<MemberId> = membership.members().collect();
    let is_same = |urls: &[String]| {
        let is_asked = |url: &String| peer_urls.iter().any(|asked| is_same_place(asked, url));
        urls.len() == peer_urls.len() && urls.iter().all(is_asked)
    };
    let mut records = roster.records.into_iter().filter(|(id, _)| members.contains(id));
    match records.find(|(_, record)| is_same(&record.peer_urls)) {
        Some((id, record)) if record.name.is_empty() => return Ok(Place::Found(id)),
        Some((id, record)) => {
            return Err(format!(
                "member {} ({id}) is reached at {} already; if its data is lost, remove it first: \
                 `synod member remove {id}`",
                record.name,
                peer_urls.join(" ")
            )
            .into());
        }
        None if !*may_add => {
            let urls = peer_urls.join(" ");
            return Err(format!("no member at {urls} was added: `synod member add` does it").into());
        }
        None => {}
    }
    let new = NewMember { peer_urls: peer_urls.to_vec(), is_learner: false };
    match desk.leader.ask(Question::AddMember(new)).await {
        Ok(Reply::Member(member)) => Ok(Place::Added(member.id)),
        Ok(other) => Err(format!("an addition answered by {other:?}").into()),
        Err(error) => Err(error.into()),
    }
}

/// Makes a token, notes it, and answers its text.
pub(crate) async fn invite(desk: &Desk, valid_for: Duration) -> Result<String, ChangeError> {
    let what = "invitations here: the member that was started with --init makes them, and those \
                that got its authority from `synod member share-authority`";
    let authority = desk.authority().ok_or(Error::Unsupported { what: what.into() })?;
    let create = |tokens: &mut JoinTokens| {
        let token = tokens.create(&authority, SystemTime::now(), valid_for);
        token.map(|token| token.to_string()).map_err(|error| error.to_string())
    };
    let store = MemberStore::new(desk.leader.clone());
    let token = change_tokens(&store, create).await;
    token.map_err(|No { reason, .. }| ChangeError::Store(Error::Unknown { reason }))
}

/// The tokens that are given out, and the revision that they were read at.
async fn read_tokens(store: &MemberStore) -> Result<(JoinTokens, Revision), No> {
    let read = RangeRequest::new(SYNOD, KeyRange::key(TOKENS));
    let read = store.range(read, Consistency::Linearizable).await?;
    let tokens = read.kvs.first().map(|kv| decode_all(&kv.value)).transpose();
    Ok((tokens.map_err(|error| error.to_string())?.unwrap_or_default(), read.revision))
}

/// Changes the tokens that are given out.
async fn change_tokens<T>(
    store: &MemberStore,
    mut change: impl FnMut(&mut JoinTokens) -> Result<T, String>,
) -> Result<T, No> {
    loop {
        let (mut tokens, revision) = read_tokens(store).await?;
        let changed = change(&mut tokens)?;
        let check = Check::ModRevision(Ordering::Less, revision.next());
        let put = Op::Put(Put::new(SYNOD, TOKENS, synod_base::encode_to_vec(&tokens)));
        let txn = Txn::new(vec![put]).when(Compare {
            keyspace: SYNOD,
            range: KeyRange::key(TOKENS),
            check,
        });
        if store.txn(txn).await?.succeeded {
            return Ok(changed);
        }
    }
}

impl From<&str> for No {
    fn from(reason: &str) -> Self {
        reason.to_owned().into()
    }
}

impl From<String> for No {
    fn from(reason: String) -> Self {
        Self { reason, is_for_now: false }
    }
}

impl From<Error> for No {
    fn from(error: Error) -> Self {
        ChangeError::from(error).into()
    }
}

impl From<ChangeError> for No {
    /// While there is no quorum the store is busy, or does not know. A learner makes room when it has caught up.
    fn from(error: ChangeError) -> Self {
        let is_for_now = matches!(
            error,
            ChangeError::Busy
                | ChangeError::NotLeader
                | ChangeError::QuorumAtRisk
                | ChangeError::TooManyLearners(_)
                | ChangeError::Store(Error::Busy | Error::Stopped { .. } | Error::Unknown { .. })
        );
        Self { reason: error.to_string(), is_for_now }
    }
}

impl Encode for Asked {
    fn encode(&self, out: &mut Vec<u8>) {
        VERSION.encode(out);
        self.peer_urls.encode(out);
        self.token.encode(out);
        self.key.encode(out);
        self.may_add.encode(out);
        self.feature_level.encode(out);
    }
}

impl Decode for Asked {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        check_version(input)?;
        Ok(Self {
            peer_urls: Decode::decode(input)?,
            token: Decode::decode(input)?,
            key: Decode::decode(input)?,
            may_add: Decode::decode(input)?,
            feature_level: Decode::decode(input)?,
        })
    }
}

impl Encode for Joined {
    fn encode(&self, out: &mut Vec<u8>) {
        self.cluster.encode(out);
        self.member.encode(out);
        self.addresses.encode(out);
        self.certificates.encode(out);
    }
}

impl Decode for Joined {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            cluster: Decode::decode(input)?,
            member: Decode::decode(input)?,
            addresses: Decode::decode(input)?,
            certificates: Decode::decode(input)?,
        })
    }
}

pub(crate) fn decode_answer(bytes: &[u8]) -> Result<Result<Joined, No>, DecodeError> {
    let mut input = Reader::new(bytes);
    check_version(&mut input)?;
    let is_joined = bool::decode(&mut input)?;
    let answer = match is_joined {
        true => Ok(Joined::decode(&mut input)?),
        false => {
            let reason = String::decode(&mut input)?;
            Err(No { reason, is_for_now: bool::decode(&mut input)? })
        }
    };
    input.finish()?;
    Ok(answer)
}

fn check_version(input: &mut Reader<'_>) -> Result<(), DecodeError> {
    let at = input.clone();
    if u8::decode(input)? == VERSION { Ok(()) } else { Err(at.error("version 1")) }
}
