//! Explores every interleaving of a rotation with two nodes, which may join at any time.

use std::collections::BTreeSet;
use std::convert::Infallible;

use super::*;
use crate::IdentityStatus;

/// A step that a node has seen, and the step whose signer issued its certificate. Steps are indexes
/// into the store's history.
type Credentials = (usize, Option<usize>);

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Node {
    /// `None` until the node joins.
    daemon: Option<Credentials>,
    /// A certificate that is signed but not received.
    in_flight: Option<usize>,
    data_plane: Option<Credentials>,
    /// Whether the rotation waits for this node.
    is_awaited: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct World {
    step: usize,
    has_listed_nodes: bool,
    nodes: [Node; 2],
}

type Confirms = fn(&MeshTrust, NodeCertificates) -> bool;

/// Returns the steps of one rotation, from idle to idle.
fn history() -> Vec<MeshTrust> {
    let root = |id: usize| MeshRoot { id: id.to_string(), expires_ms: 0, certificate: "".into() };
    let mut steps = vec![MeshTrust { cluster: 1, roots: vec![root(0)], step: RotationStep::Idle }];
    for index in 1..5 {
        let Ok(next) = steps[index - 1].next(|| Ok::<_, Infallible>(root(index)));
        next.check(&()).unwrap();
        steps.push(next);
    }
    steps
}

fn report(history: &[MeshTrust], (seen, leaf): Credentials) -> NodeCertificates {
    let root = |step: usize| history[step].signer().id.clone();
    let held = |step| IdentityStatus { identity: "a/b".into(), root: root(step), expires_ms: 0 };
    NodeCertificates {
        roots: history[seen].root_ids(),
        signer: Some(root(seen)),
        identities: leaf.map(held).into_iter().collect(),
        error: None,
    }
}

fn node_successors(node: Node, step: usize) -> Vec<Node> {
    let Some((seen, leaf)) = node.daemon else {
        return vec![Node { daemon: Some((step, None)), ..node }];
    };
    let mut next = vec![Node { data_plane: node.daemon, ..node }];
    match node.in_flight {
        Some(_) => next.extend([node.in_flight, leaf].map(|leaf| Node {
            daemon: Some((seen, leaf)),
            in_flight: None,
            ..node
        })),
        None => next.extend([
            Node { daemon: Some((step.min(seen + 1), leaf)), ..node },
            Node { daemon: Some((seen, None)), ..node },
            Node { in_flight: Some(step), ..node },
        ]),
    }
    next
}

fn successors(world: World, history: &[MeshTrust], confirms: Confirms) -> Vec<World> {
    let (trust, mut next) = (&history[world.step], Vec::new());
    for (index, node) in world.nodes.into_iter().enumerate() {
        let mut changes = node_successors(node, world.step);
        if let Some(applied) = node.data_plane.filter(|_| node.data_plane == node.daemon)
            && confirms(trust, report(history, applied))
        {
            changes.push(Node { is_awaited: false, ..node });
        }
        next.extend(changes.into_iter().map(|changed| {
            let mut world = world;
            world.nodes[index] = changed;
            // The nodes are interchangeable.
            world.nodes.sort();
            world
        }));
    }
    if !world.has_listed_nodes {
        let is_awaited = |node: Node| node.daemon.is_some() && trust.step != RotationStep::Idle;
        let nodes = world.nodes.map(|node| Node { is_awaited: is_awaited(node), ..node });
        next.push(World { has_listed_nodes: true, nodes, ..world });
    } else if world.nodes.iter().all(|node| !node.is_awaited) && world.step + 1 < history.len() {
        next.push(World { step: world.step + 1, has_listed_nodes: false, ..world });
    }
    next
}

/// Returns whether some interleaving has a node that rejects another's certificate.
fn finds_distrust(confirms: Confirms) -> bool {
    let history = history();
    let (mut visited, mut open) = (BTreeSet::new(), vec![World::default()]);
    while let Some(world) = open.pop() {
        if let [Some((one, Some(one_leaf))), Some((other, Some(other_leaf)))] =
            world.nodes.map(|node| node.data_plane)
        {
            let trusts =
                |seen: usize, leaf: usize| history[seen].roots.contains(history[leaf].signer());
            if !trusts(one, other_leaf) || !trusts(other, one_leaf) {
                return true;
            }
        }
        let next = successors(world, &history, confirms);
        open.extend(next.into_iter().filter(|world| visited.insert(*world)));
    }
    assert!(visited.iter().any(|world| world.step + 1 == history.len()), "the rotation advances");
    false
}

#[test]
fn nodes_never_distrust_each_other() {
    assert!(!finds_distrust(|trust, node| trust.unconfirmed_reason(&node).is_none()));
}

#[test]
fn each_condition_of_a_confirmation_is_needed() {
    let weakened: [Confirms; 3] = [
        |trust, node| {
            let node = NodeCertificates { roots: trust.root_ids(), ..node };
            trust.unconfirmed_reason(&node).is_none()
        },
        |trust, node| {
            let node = NodeCertificates { signer: Some(trust.signer().id.clone()), ..node };
            trust.unconfirmed_reason(&node).is_none()
        },
        |trust, node| {
            trust.unconfirmed_reason(&NodeCertificates { identities: Vec::new(), ..node }).is_none()
        },
    ];
    assert_eq!(weakened.map(finds_distrust), [true; 3]);
}
