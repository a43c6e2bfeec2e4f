use std::sync::Arc;
use std::time::{Duration, SystemTime};

use synod_consul_policy::{Access, Resource};
use synod_store::{Consistency, Op, Put, SYNOD, Store, Txn};
use synod_testkit::{FaultyStore, unreachable_error};

use crate::record::{INDEX, POLICIES, TOKENS};
use crate::{AclChange, AclConfig, AclError, AclStore, NewToken, Policy, TokenSettings};

fn start(store: &Arc<FaultyStore>, config: AclConfig) -> AclStore {
    let acl = AclStore::new(store.clone(), SYNOD, config);
    let running = acl.clone();
    tokio::spawn(async move { running.run().await });
    acl
}

fn policy(level: &str) -> Policy {
    Policy {
        name: "app".into(),
        rules: format!("key \"a\" {{ policy = {level:?} }}"),
        ..Policy::default()
    }
}

async fn token_with(acl: &AclStore, level: &str) -> NewToken {
    acl.commit(AclChange::CreatePolicy("p", &policy(level))).await.unwrap();
    let token = NewToken::new("", "", Some(SystemTime::now() + Duration::from_secs(3600))).unwrap();
    let settings = TokenSettings { policies: vec!["p".into()], ..TokenSettings::default() };
    acl.commit(AclChange::CreateToken(&token, &settings)).await.unwrap();
    token
}

async fn may_write(acl: &AclStore, secret: &str) -> bool {
    acl.authorize(Some(secret)).await.unwrap().allows(Resource::Key, Access::Write, "a")
}

#[tokio::test]
async fn changes_reach_other_servers() {
    let store = FaultyStore::in_memory();
    let one = start(&store, AclConfig::default());
    let token = token_with(&one, "write").await;
    let other = start(&store, AclConfig::default());
    assert!(may_write(&other, &token.secret).await);
    assert!(matches!(other.authorize(Some(&token.accessor)).await, Err(AclError::NotFound)));

    let change = AclChange::UpdatePolicy("p", &policy("read"));
    let index = one.commit(change).await.unwrap().index();
    assert_eq!(other.commit(change).await.unwrap().index(), index);
    assert!(!may_write(&other, &token.secret).await);

    one.commit(AclChange::DeleteToken(&token.accessor)).await.unwrap();
    other.changed_after(index).await;
    assert!(matches!(other.authorize(Some(&token.secret)).await, Err(AclError::NotFound)));
}

#[tokio::test]
async fn one_of_two_concurrent_bootstraps_succeeds() {
    let store = FaultyStore::in_memory();
    store.yield_in_reads();
    let bootstrap = async || {
        let token = NewToken::new("", "", None).unwrap();
        start(&store, AclConfig::default()).commit(AclChange::Bootstrap(&token)).await
    };
    assert!(matches!(
        tokio::join!(bootstrap(), bootstrap()),
        (Ok(_), Err(AclError::AlreadyBootstrapped)) | (Err(AclError::AlreadyBootstrapped), Ok(_))
    ));
}

#[tokio::test]
async fn a_configured_token_replaces_bootstrapping() {
    let config = AclConfig { management_token: Some("root".into()), default_allow: false };
    let acl = start(&FaultyStore::in_memory(), config);
    assert!(may_write(&acl, "root").await && !may_write(&acl, "").await);
    let token = NewToken::new("", "", None).unwrap();
    assert!(matches!(
        acl.commit(AclChange::Bootstrap(&token)).await,
        Err(AclError::AlreadyBootstrapped)
    ));
}

#[tokio::test]
async fn only_unknown_secrets_need_the_store() {
    let store = FaultyStore::in_memory();
    let acl = start(&store, AclConfig::default());
    let token = token_with(&acl, "write").await;
    store.fail_reads(&unreachable_error(), 100);
    assert!(may_write(&acl, &token.secret).await);
    assert!(matches!(acl.authorize(Some("unknown")).await, Err(AclError::Store(_))));
}

#[tokio::test]
async fn expired_tokens_are_refused_and_later_deleted() {
    let acl = start(&FaultyStore::in_memory(), AclConfig::default());
    let token = token_with(&acl, "write").await;
    let state = acl.read(Consistency::Linearizable).await.unwrap();
    let later = SystemTime::now() + Duration::from_secs(7200);
    assert!(state.token_by_secret(&token.secret, later).is_none());
    let next = NewToken::new("", "", None).unwrap();
    let writes =
        AclChange::CreateToken(&next, &TokenSettings::default()).plan(&state, later).unwrap();
    assert_eq!(writes[1..], [(format!("{TOKENS}{}", token.accessor), None)]);
    assert!(!String::from_utf8_lossy(writes[0].1.as_ref().unwrap()).contains(&next.secret));
}

#[tokio::test]
async fn a_policy_in_a_newer_format_denies_everything() {
    let store = FaultyStore::in_memory();
    let acl = start(&store, AclConfig { default_allow: true, management_token: None });
    let token = token_with(&acl, "deny").await;
    let puts = [
        Put::new(SYNOD, format!("{POLICIES}p"), r#"{"format":99,"value":0}"#),
        Put::new(SYNOD, INDEX, ""),
    ];
    store.txn(Txn::new(puts.map(Op::Put).into())).await.unwrap();
    acl.read(Consistency::Linearizable).await.unwrap();
    assert!(!may_write(&acl, &token.secret).await);
}
