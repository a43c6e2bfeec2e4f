//! Tests of watches.

use synod_znode::{AclEntry, Identity, NodeKind, Permissions, ZnodeOp};
use synod_zookeeper::ConnectionStatus;
use synod_zookeeper::wire::EventType::{ChildrenChanged, Created, DataChanged, Deleted};
use synod_zookeeper::wire::{ReadKind, Request, Response, SetWatches, WatchKinds};

use crate::ensemble::*;

fn add_watch(path: &str, is_recursive: bool) -> Request {
    Request::AddWatch { path: path.into(), is_recursive }
}

/// Returns the events that `watches` give for the `writes` of another client, on a tree with `/a`.
fn events(watches: Vec<Request>, writes: Vec<Request>) -> Vec<Packet> {
    let mut zk = Ensemble::new();
    let [mut writer, mut watcher] = [zk.connect(0), zk.connect(0)];
    zk.call(&mut writer, create("/a"));
    watches.into_iter().for_each(|request| drop(zk.call(&mut watcher, request)));
    writes.into_iter().for_each(|request| drop(zk.call(&mut writer, request)));
    zk.receive(&mut watcher)
}

fn changes() -> Vec<Request> {
    let delete = |path| write(delete_op(path));
    vec![set("/a", ""), create("/a/x"), set("/a/x", ""), delete("/a/x"), delete("/a"), create("/a")]
}

#[test]
fn one_shot_watches_fire_once() {
    assert_eq!(events(vec![watch(ReadKind::Data, "/a")], changes()), [event(DataChanged, "/a")]);
    assert_eq!(events(vec![watch(ReadKind::Exists, "/a/x")], changes()), [event(Created, "/a/x")]);
    assert_eq!(events(vec![watch(ReadKind::Data, "/a/x")], changes()), []);
    let children = || watch(ReadKind::Children, "/a");
    assert_eq!(events(vec![children()], changes()), [event(ChildrenChanged, "/a")]);
    let both = vec![children(), watch(ReadKind::Data, "/a")];
    assert_eq!(events(both, vec![write(delete_op("/a"))]), [event(Deleted, "/a")]);
}

#[test]
fn persistent_watches_stay_until_removed() {
    let own = [DataChanged, ChildrenChanged, ChildrenChanged, Deleted, Created];
    assert_eq!(events(vec![add_watch("/a", false)], changes()), own.map(|it| event(it, "/a")));
    let below = [Created, DataChanged, Deleted].map(|it| event(it, "/a/x"));
    let all =
        [&[event(DataChanged, "/a")], &below[..], &[event(Deleted, "/a"), event(Created, "/a")]];
    assert_eq!(events(vec![add_watch("/", true), add_watch("/a", true)], changes()), all.concat());
    let remove = Request::RemoveWatches { path: "/a".into(), kinds: WatchKinds::PERSISTENT };
    let watches = vec![add_watch("/a", false), watch(ReadKind::Data, "/a"), remove];
    assert_eq!(events(watches, changes()), [event(DataChanged, "/a")]);
}

#[test]
fn multi_fires_each_step() {
    let transient = multi([create_op("/a/x", NodeKind::Persistent, false), delete_op("/a/x")]);
    let expected = [event(Created, "/a/x"), event(Deleted, "/a/x")];
    assert_eq!(events(vec![add_watch("/", true)], vec![transient]), expected);
}

#[test]
fn events_need_read_permission() {
    let acl = vec![AclEntry { permissions: Permissions::WRITE, identity: Identity::anyone() }];
    let hide = write(ZnodeOp::SetAcl { path: "/a".into(), acl, version: 0 });
    let writes = vec![hide, set("/a", ""), write(delete_op("/a")), create("/b")];
    assert_eq!(events(vec![add_watch("/", true)], writes), [event(Created, "/b")]);
}

#[test]
fn events_and_responses_are_in_the_order_of_their_writes() {
    let mut zk = Ensemble::new();
    let [mut client, mut other] = [zk.connect(0), zk.connect(1)];
    zk.call(&mut client, add_watch("/", true));
    zk.send(&mut client, [create("/a"), create("/b")]);
    zk.run_calls(0);
    zk.call(&mut other, create("/c"));
    zk.feed(0);
    let describe = |packet| match packet {
        Packet::Event(_, path) => format!("event {path}"),
        Packet::Response(response) => created(response),
    };
    let packets: Vec<_> = zk.receive(&mut client).into_iter().map(describe).collect();
    assert_eq!(packets, ["event /a", "/a", "event /b", "/b", "event /c"]);
}

#[test]
fn restored_watches_report_missed_changes() {
    let mut zk = Ensemble::new();
    let mut client = zk.connect(0);
    for path in ["/same", "/changed", "/parent", "/gone"] {
        zk.call(&mut client, create(path));
    }
    let relative_zxid = zk.revision();
    for request in [set("/changed", ""), create("/parent/x"), write(delete_op("/gone"))] {
        zk.call(&mut client, request);
    }
    zk.reload(0);
    assert_eq!(zk.status(&client), ConnectionStatus::Closed);

    let mut client = zk.handshake(0, &client.resume());
    let paths = |paths: &[&str]| paths.iter().map(ToString::to_string).collect();
    let watches = SetWatches {
        relative_zxid,
        data: paths(&["/same", "/changed", "/gone"]),
        exist: paths(&["/parent/x", "/never"]),
        children: paths(&["/parent", "/changed"]),
        ..SetWatches::default()
    };
    zk.send(&mut client, [Request::SetWatches(watches.into())]);
    let missed = [
        event(DataChanged, "/changed"),
        event(Deleted, "/gone"),
        event(Created, "/parent/x"),
        event(ChildrenChanged, "/parent"),
        Packet::Response(Response::Done),
    ];
    assert_eq!(zk.receive(&mut client), missed);
    assert_eq!(zk.servers[0].stats().watches, 3);
    zk.servers[0].remove(client.id);
    assert_eq!(zk.servers[0].stats().watched_paths, 0);
}
