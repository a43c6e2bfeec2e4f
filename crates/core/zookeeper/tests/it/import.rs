//! Tests of nodes that come from another server.

use synod_base::Revision;
use synod_znode::{AclEntry, ErrorCode, ImportedNode, NodeKind, Stat, TreeCommand, WriteError};
use synod_zookeeper::wire::Response;

use crate::ensemble::*;

fn node(path: &str, stat: Stat) -> ImportedNode {
    ImportedNode { path: path.into(), data: None, acl: AclEntry::open(), stat }
}

fn import(zk: &mut Ensemble, removed: &[&str], nodes: Vec<ImportedNode>) -> Result<(), WriteError> {
    let removed = removed.iter().map(ToString::to_string).collect();
    zk.apply_tree(TreeCommand::Import { removed, nodes }).remove(0).outcome.map(drop)
}

#[test]
fn counters_continue_and_version_skips_minus_one() {
    let mut zk = Ensemble::new();
    let stat = Stat { version: -2, cversion: 13, num_children: 1, ctime_ms: 5, ..Stat::default() };
    import(&mut zk, &[], vec![node("/q", stat), node("/q/x", Stat::default())]).unwrap();
    let mut client = zk.connect(0);
    assert_eq!(zk.stat(&mut client, "/q"), Some(stat));
    let next = write(create_op("/q/", NodeKind::Persistent, true));
    assert_eq!(created(zk.call(&mut client, next)), "/q/0000000007");
    assert!(matches!(zk.call(&mut client, set("/q", "")), Response::Stat(Stat { version: 0, .. })));
}

#[test]
fn import_keeps_the_tree_valid() {
    let mut zk = Ensemble::new();
    let plain = |path| node(path, Stat::default());
    import(&mut zk, &[], vec![plain("/a"), plain("/a/x")]).unwrap();
    let future = node("/b", Stat { mzxid: Revision::new(99), ..Stat::default() });
    for (removed, nodes, code) in [
        (&["/a"][..], vec![], ErrorCode::NotEmpty),
        (&["/zookeeper/quota"], vec![], ErrorCode::BadArguments),
        (&[], vec![plain("/none/x")], ErrorCode::NoNode),
        (&[], vec![future], ErrorCode::BadArguments),
    ] {
        assert_eq!(import(&mut zk, removed, nodes), Err(code.into()));
    }
    assert_eq!(import(&mut zk, &["/a/x", "/a"], Vec::new()), Ok(()));
}
