//! Handles requests to join the cluster, and issues join tokens.

use std::time::{Duration, SystemTime};

use synod_base::{MemberId, decode_all};
use synod_crypto::{JoinToken, JoinTokens, MemberIdentity};
use synod_store::{
    ChangeError, Compare, CompareOp, Consistency, Error, KeyCheck, KeyRange, NewMember, Op, Put,
    RangeRequest, Revision, SYNOD, Store, Txn,
};

use crate::desk::Desk;
use crate::join::{Asked, Joined, No, encode_answer};
use crate::question::{Question, Reply};
use crate::roster::Roster;
use crate::store::MemberStore;
use crate::url::{is_same_place, split_url};

/// Where the tokens are that were given out and not used.
const TOKENS: &str = "join-tokens";

/// Answers one that wants to join.
pub(crate) async fn answer(desk: &Desk, question: &[u8]) -> Vec<u8> {
    let answer = match decode_all::<Asked>(question) {
        Ok(asked) => let_in(desk, asked).await,
        Err(error) => Err(format!("the question can't be read: {error}").into()),
    };
    encode_answer(&answer)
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
        token.parse().map_err(|error: synod_crypto::JoinTokenError| error.to_string())?;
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
        let check = KeyCheck::ModRevision(CompareOp::Less, revision.next());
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
