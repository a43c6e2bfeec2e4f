//! Tests of sessions, and of the order of a client's requests.

use std::time::Duration;

use synod_base::Revision;
use synod_keyspace::Command;
use synod_znode::ErrorCode;
use synod_zookeeper::wire::{ConnectRequest, EventType, ReadKind, Request, Response};
use synod_zookeeper::{ClientFault, ConnectionStatus, StoreCall, StoreReply};

use crate::ensemble::*;

fn data(packet: &Packet) -> Option<String> {
    let Packet::Response(Response::Data(data, _)) = packet else { return None };
    Some(data.as_ref()?.to_text_lossy())
}

#[test]
fn clamps_the_timeout() {
    let mut zk = Ensemble::new();
    for (timeout_ms, expected) in [(-1, 4_000), (5_000, 5_000), (i32::MAX, 40_000)] {
        let client = zk.handshake(0, &ConnectRequest { timeout_ms, ..ConnectRequest::default() });
        assert_eq!(client.session.unwrap().timeout_ms, expected);
    }
}

#[test]
fn pipelined_read_sees_earlier_writes_only() {
    let mut zk = Ensemble::new();
    let mut client = zk.connect(0);
    let get = || read(ReadKind::Data, "/a");
    zk.send(&mut client, [create("/a"), set("/a", "1"), get(), set("/a", "2"), get()]);
    zk.run_calls(0);
    assert_eq!(zk.receive(&mut client), [], "a response waits for the mirror");
    zk.settle(0);
    assert_eq!(zk.receive(&mut client).iter().filter_map(data).collect::<Vec<_>>(), ["1", "2"]);
}

#[test]
fn failed_call_drops_the_later_requests() {
    let mut zk = Ensemble::new();
    let mut client = zk.connect(0);
    zk.send(&mut client, [create("/first")]);
    zk.send(&mut client, [create("/second")]);
    let [(token, _)] = &zk.servers[0].take_calls()[..] else { panic!("one call is in flight") };
    zk.servers[0].on_reply(zk.now, *token, StoreReply::Failed);
    assert_eq!((zk.receive(&mut client), zk.status(&client)), (vec![], ConnectionStatus::Closed));
    assert!(!zk.run_calls(0));
}

#[test]
fn moved_session_keeps_its_nodes_and_fences_its_old_connection() {
    let mut zk = Ensemble::new();
    let mut old = zk.connect(0);
    zk.call(&mut old, write(create_op("/e", EPHEMERAL, false)));
    zk.send(&mut old, [create("/late")]);

    let mut new = zk.handshake(1, &old.resume());
    assert_eq!(new.session, old.session);
    zk.settle(0);
    assert_eq!(zk.status(&old), ConnectionStatus::Closed);
    assert_eq!(zk.stat(&mut new, "/late"), None);
    let ephemerals = zk.call(&mut new, Request::GetEphemerals { prefix: "/".into() });
    assert_eq!(ephemerals, Response::Paths(vec!["/e".into()]));
}

#[test]
fn handshake_waits_for_a_lagging_mirror() {
    let mut zk = Ensemble::new();
    let mut old = zk.connect(0);
    zk.call(&mut old, create("/a"));
    let mut new =
        zk.start_handshake(1, &ConnectRequest { last_zxid: zk.revision(), ..old.resume() });
    while zk.run_calls(1) {}
    assert!(zk.receive_bytes(&new).is_empty());
    zk.settle(1);
    assert!(zk.stat(&mut new, "/a").is_some());
}

#[test]
fn attempt_to_resume_renews_the_lease() {
    let mut zk = Ensemble::new();
    let request = zk.connect(0).resume();
    let renewal = StoreCall::RenewLease(request.session);
    for (password, renews) in [(request.password.clone(), true), (vec![0; 16], false)] {
        zk.start_handshake(0, &ConnectRequest { password, ..request.clone() });
        assert_eq!(zk.servers[0].take_calls().iter().any(|(_, call)| *call == renewal), renews);
    }
}

#[test]
fn refuses_a_client_from_the_future() {
    let mut zk = Ensemble::new();
    let request = ConnectRequest { last_zxid: Revision::new(1000), ..ConnectRequest::default() };
    let client = zk.handshake(0, &request);
    let fault = ClientFault::FutureZxid { seen: request.last_zxid, newest: zk.revision() };
    assert_eq!(zk.servers[0].fault(client.id), Some(fault));
    assert_eq!((zk.status(&client), client.session), (ConnectionStatus::Closed, None));
}

#[test]
fn wrong_password_does_not_disturb_the_session() {
    let mut zk = Ensemble::new();
    let mut client = zk.connect(0);
    let wrong = zk.handshake(0, &ConnectRequest { password: vec![0; 16], ..client.resume() });
    assert_eq!(wrong.session.unwrap().timeout_ms, 0);
    assert_eq!(created(zk.call(&mut client, create("/a"))), "/a");
}

#[test]
fn ephemerals_are_gone_before_expiry_is_reported() {
    let mut zk = Ensemble::new();
    let mut client = zk.connect(0);
    zk.call(&mut client, write(create_op("/e", EPHEMERAL, false)));
    zk.send(&mut client, [write(create_op("/late", EPHEMERAL, false))]);
    zk.feed(1);
    zk.apply(Command::LeaseRevoke { id: client.resume().session });
    zk.run_calls(0);

    // No mirror has seen the lease's end, so only the handshake can delete the node.
    let mut resumed = zk.start_handshake(1, &client.resume());
    zk.run_calls(1);
    zk.receive(&mut resumed);
    assert_eq!(resumed.session.unwrap().timeout_ms, 0);
    zk.reload(1);
    let stats = zk.servers[1].stats();
    assert_eq!((stats.nodes, stats.ephemerals, stats.sessions), (4, 0, 0));
}

#[test]
fn any_member_removes_an_ended_session() {
    for is_reloaded in [false, true] {
        let mut zk = Ensemble::new();
        let mut owner = zk.connect(0);
        zk.call(&mut owner, write(create_op("/e", EPHEMERAL, false)));
        zk.apply(Command::LeaseRevoke { id: owner.resume().session });
        if is_reloaded {
            zk.reload(1);
        }
        let mut other = zk.connect(1);
        assert_eq!(zk.stat(&mut other, "/e"), None);
        assert_eq!(zk.stat(&mut other, "/").unwrap().num_children, 1);
    }
}

#[test]
fn close_deletes_ephemerals_and_responds() {
    let mut zk = Ensemble::new();
    let mut client = zk.connect(0);
    zk.call(&mut client, write(create_op("/e", EPHEMERAL, false)));
    zk.call(&mut client, watch(ReadKind::Exists, "/e"));
    zk.send(&mut client, [Request::CloseSession, create("/after")]);
    zk.settle(0);
    let expected = [event(EventType::Deleted, "/e"), Packet::Response(Response::Done)];
    assert_eq!(zk.receive(&mut client), expected);
    assert_eq!((zk.status(&client), zk.servers[0].stats().nodes), (ConnectionStatus::Closed, 4));
}

#[test]
fn member_that_cannot_renew_a_lease_sends_nothing() {
    let mut zk = Ensemble::new();
    let mut client = zk.connect(0);
    zk.call(&mut client, watch(ReadKind::Exists, "/a"));
    let mut responses = Vec::new();
    for _ in 0..3 {
        zk.now = zk.now + Duration::from_secs(3);
        zk.send(&mut client, [Request::Ping]);
        responses.push(zk.receive(&mut client).len());
    }
    assert_eq!(responses, [1, 1, 0]);
    let mut other = zk.connect(1);
    zk.call(&mut other, create("/a"));
    zk.feed(0);
    assert_eq!(zk.receive(&mut client), []);
    zk.settle(0);
    let expected = [event(EventType::Created, "/a"), Packet::Response(Response::Done)];
    assert_eq!(zk.receive(&mut client), expected);
}

#[test]
fn sync_waits_for_the_writes_of_other_members() {
    let mut zk = Ensemble::new();
    let [mut writer, mut reader] = [zk.connect(0), zk.connect(1)];
    zk.call(&mut writer, create("/a"));
    zk.send(&mut reader, [read(ReadKind::Exists, "/a"), Request::Sync { path: "/".into() }]);
    zk.run_calls(1);
    assert_eq!(zk.receive(&mut reader), [Packet::Response(error(ErrorCode::NoNode))]);
    zk.feed(1);
    assert_eq!(zk.receive(&mut reader), [Packet::Response(Response::Done)]);
}
