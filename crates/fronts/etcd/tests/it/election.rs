//! Tests of the Election service.

use synod_etcd_proto::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest, ResignRequest,
};
use tonic::{Code, Status};

use crate::test_server::{EtcdTestServer, TIMEOUT, assert_rejected, bytes, text};

async fn campaign(server: &EtcdTestServer, lease: i64, value: &str) -> Result<LeaderKey, Status> {
    let campaign = CampaignRequest { name: bytes("name"), lease, value: bytes(value) };
    let mut client = server.election();
    client.campaign(campaign).await.map(|elected| elected.into_inner().leader.unwrap())
}

fn leader_request() -> LeaderRequest {
    LeaderRequest { name: bytes("name") }
}

fn leader_value(response: LeaderResponse) -> String {
    text(&response.kv.unwrap().value)
}

#[tokio::test]
async fn first_candidate_leads_until_it_resigns() {
    let server = EtcdTestServer::new().await;
    let unknown = Code::Unknown;
    assert_rejected(
        server.election().leader(leader_request()).await,
        unknown,
        "election: no leader",
    );
    for lease in 1..=3 {
        server.grant(lease).await;
    }
    let first = campaign(&server, 1, "one").await.unwrap();
    assert_eq!((text(&first.key).as_str(), first.rev, first.lease), ("name/1", 2, 1));
    assert_eq!(
        leader_value(server.election().leader(leader_request()).await.unwrap().into_inner()),
        "one"
    );

    let (second, third, resigned) = tokio::join!(
        campaign(&server, 2, "two"),
        async {
            server.wait_for_watchers(2).await;
            campaign(&server, 3, "three").await
        },
        async {
            server.wait_for_watchers(4).await;
            // The second candidate's lease is revoked first, so it must not win.
            server.revoke(2).await;
            server.wait_for_watchers(2).await;
            let leader = Some(first.clone());
            server.election().resign(ResignRequest { leader }).await.unwrap();
        }
    );
    assert_rejected(second, Code::NotFound, "etcdserver: requested lease not found");
    assert_eq!((text(&third.unwrap().key).as_str(), resigned), ("name/3", ()));

    let proclaim = ProclaimRequest { leader: Some(first), value: bytes("still me") };
    assert_rejected(server.election().proclaim(proclaim).await, unknown, "election: not leader");
    let without_leader = ProclaimRequest::default();
    let rejected = server.election().proclaim(without_leader).await;
    assert_rejected(rejected, unknown, "\"leader\" field must be provided");
}

#[tokio::test]
async fn observer_sees_leaders_and_proclamations() {
    let server = EtcdTestServer::new().await;
    server.grant(1).await;
    server.grant(2).await;
    let mut stream = server.election().observe(leader_request()).await.unwrap().into_inner();
    let mut next = async || {
        let next = tokio::time::timeout(TIMEOUT, stream.message())
            .await
            .expect("timed out waiting for an update");
        leader_value(next.unwrap().unwrap())
    };
    let leader = campaign(&server, 1, "one").await.unwrap();
    assert_eq!(next().await, "one");
    let proclaim = ProclaimRequest { leader: Some(leader.clone()), value: bytes("uno") };
    server.election().proclaim(proclaim).await.unwrap();
    assert_eq!(next().await, "uno");
    assert_eq!(campaign(&server, 1, "eins").await.unwrap(), leader, "a leader may campaign again");
    assert_eq!(next().await, "eins");
    server.revoke(1).await;
    campaign(&server, 2, "two").await.unwrap();
    assert_eq!(next().await, "two");
}
