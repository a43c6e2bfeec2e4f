use synod_base::Revision;
use synod_znode::{
    AclEntry, ChildrenRecord, ErrorCode, Identity, ImportedNode, NodeKind, NodeRecord, Permissions,
    SessionId, Stat, keys,
};
use synod_zookeeper::wire::Response;

use super::copy::{BATCH_BYTES, batches, check_acl, with_data};
use super::*;

/// Returns the index of a target that has the built-in nodes and `nodes`.
fn index(root: &str, nodes: &[(&str, NodeKind)]) -> TargetIndex {
    let mut index = TargetIndex::new(root);
    let built_in = path::BUILT_IN.map(|path| (path, NodeKind::Persistent));
    for (path, kind) in built_in.iter().chain(nodes) {
        let record = NodeRecord { kind: *kind, data: Some(b"data"), ..NodeRecord::default() };
        index.load(&keys::node(path), &record.encode());
    }
    index
}

fn persistent<const N: usize>(paths: [&str; N]) -> [(&str, NodeKind); N] {
    paths.map(|path| (path, NodeKind::Persistent))
}

fn acl(scheme: &str, id: &str) -> Vec<AclEntry> {
    vec![AclEntry { permissions: Permissions::ALL, identity: Identity::new(scheme, id) }]
}

#[test]
fn refuses_to_overwrite_a_tree_in_use() {
    let used = persistent(["/app", "/app/a"]);
    let locked = [used[0], ("/app/lock", NodeKind::Ephemeral(SessionId::new(1)))];
    for (root, nodes, replace, is_source_empty, expected) in [
        ("/", &[][..], false, false, None),
        ("/", &[], false, true, None),
        ("/", &used, false, false, Some("already has 2 nodes")),
        ("/", &used, true, false, None),
        ("/", &used, true, true, Some("swapped")),
        ("/app/a", &used, true, true, None),
        ("/ap", &used, false, false, None),
        ("/", &locked, true, false, Some("\"/app/lock\"")),
        ("/other", &locked, false, false, None),
    ] {
        match (index(root, nodes).check_overwrite(replace, is_source_empty), expected) {
            (Ok(()), None) => {}
            (Err(failure), Some(text)) if failure.message.contains(text) => {
                assert_eq!(failure.kind, FailureKind::Conflict);
            }
            (result, _) => panic!("{root} {nodes:?} {replace}: {result:?}"),
        }
    }
}

#[test]
fn changed_built_in_node_needs_replace() {
    let mut index = TargetIndex::new("/");
    index.load(&keys::node("/"), &NodeRecord { aversion: 1, ..NodeRecord::default() }.encode());
    assert!(index.check_overwrite(false, false).is_err());
}

#[test]
fn node_differs_by_its_stat_or_acl_but_not_by_ephemeral_children() {
    let mut index = index("/", &persistent(["/a"]));
    let pzxid = Revision::new(9);
    index.load(&keys::children("/a"), &ChildrenRecord { creates: 3, count: 0, pzxid }.encode());
    let stat = Stat { cversion: 4, num_children: 2, pzxid, ..Stat::default() };
    assert!(index.visit("/a", &stat, &AclEntry::open()));
    assert!(!index.visit("/b", &stat, &AclEntry::open()));
    assert!(!index.visit("/a", &stat, &acl("ip", "10.0.0.1")));
    for changed in [
        Stat { czxid: pzxid, ..stat },
        Stat { mzxid: pzxid, ..stat },
        Stat { aversion: 1, ..stat },
        Stat { cversion: 6, ..stat },
        Stat { pzxid: pzxid.next(), ..stat },
    ] {
        assert!(!index.visit("/a", &changed, &AclEntry::open()), "{changed:?}");
    }
}

#[test]
fn deletes_unvisited_nodes_children_first_and_rewrites_their_parent() {
    let mut index = index("/", &persistent(["/a", "/a/b", "/a/b-", "/a/b/c", "/a/kept"]));
    let (stat, open) = (Stat::default(), AclEntry::open());
    assert!(index.visit("/a", &stat, &open) && index.visit("/a/kept", &stat, &open));
    let removed = index.take_unvisited();
    assert_eq!(removed, ["/a/b/c", "/a/b-", "/a/b"]);
    assert_eq!(index.parents_of(&removed), ["/a"]);
    assert!(!index.visit("/a", &stat, &open));
    index.on_written("/a", &stat, &open);
    assert_eq!(index.counts(), (1, 4));

    index.start_pass();
    assert_eq!(index.take_unvisited(), ["/a/kept", "/a"]);
}

#[test]
fn prefix_leaves_other_nodes_alone() {
    let mut index = index("/a/b/c/d", &persistent(["/a", "/a/x"]));
    assert_eq!(index.missing_ancestors(), ["/a/b", "/a/b/c"]);
    index.on_written("/a/b", &Stat::default(), &AclEntry::open());
    index.start_pass();
    assert_eq!(index.take_unvisited(), [""; 0]);
}

#[test]
fn container_is_deleted_with_its_descendants() {
    let [a, child] = persistent(["/a", "/a/b/c"]);
    let mut index = index("/", &[a, ("/a/b", NodeKind::Container), child]);
    assert_eq!(index.take_expiring(), ["/a/b/c", "/a/b"]);
}

#[test]
fn refuses_masked_and_unsupported_acls() {
    assert!(check_acl("/a", &acl("digest", "ann:c2VjcmV0")).is_ok());
    for (acl, kind) in
        [(acl("digest", "ann:x"), FailureKind::Denied), (acl("sasl", "ann"), FailureKind::Failed)]
    {
        let Failure { kind: actual, message, .. } = check_acl("/a", &acl).unwrap_err();
        assert_eq!(actual, kind);
        assert!(message.contains("\"/a\"") && message.contains("super digest"), "{message}");
    }
}

#[test]
fn data_never_gets_the_acl_of_an_earlier_node() {
    let stat = Stat::default();
    let node = ImportedNode { path: "/a".into(), data: None, acl: AclEntry::open(), stat };
    let read = |response| with_data(node.clone(), response);
    let data = |stat| Response::Data(Some("new".into()), stat);
    let updated = read(data(Stat { version: 1, aversion: 1, ..stat })).unwrap().unwrap();
    assert_eq!((updated.data, updated.stat), (Some("new".into()), Stat { version: 1, ..stat }));
    assert_eq!(read(data(Stat { czxid: Revision::new(2), ..stat })).unwrap(), None);
    assert_eq!(read(Response::Error(ErrorCode::NoNode as i32)).unwrap(), None);
    let denied = read(Response::Error(ErrorCode::NoAuth as i32)).unwrap_err();
    assert_eq!(kind_of(&denied), FailureKind::Denied);
}

#[test]
fn large_node_is_alone_in_its_batch() {
    let (half, large) = (BATCH_BYTES / 2, BATCH_BYTES + 1);
    let split = batches(vec![half, half, 1, large, 1, 1], |size| *size);
    assert_eq!(split, [vec![half, half], vec![1], vec![large], vec![1, 1]]);
}

#[test]
fn validates_urls_and_prefix() {
    let parse = |url| endpoints(url, "zookeeper", "--source", &ClusterAccess::default());
    assert_eq!(parse("zookeeper://a:1,[::1]:2").unwrap(), ["a:1", "[::1]:2"]);
    for url in
        ["zookeeper://a", "zookeeper://a:1/x", "zookeeper://u:secret@a:1", "zookeepers://a:1"]
    {
        let error = parse(url).unwrap_err();
        assert!(kind_of(&error) == FailureKind::Usage && !error.to_string().contains("secret"));
    }
    assert_eq!(subtree_root("").unwrap(), "/");
    assert!(["app", "/app/", path::CONFIG].iter().all(|prefix| subtree_root(prefix).is_err()));
}
