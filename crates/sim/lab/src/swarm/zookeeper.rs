//! Generates the calls of ZooKeeper clients, and adapts a script to their front.
//!
//! The tree is small, so that calls conflict. Calls come in bursts, which clients pipeline.

use synod_record::{ClientCall, Script, StoreCall, Timed, ZnodeRead, ZnodeWrite, ZooKeeperCall};

use super::SeedConfig;
use crate::rng::ScriptRng;

/// The feature level that introduces the tree.
const TREE_LEVEL: u32 = 6;
const PATHS: [&str; 6] = ["/a", "/a/x", "/b", "/a/y", "/b/x", "/a/x/z"];

#[derive(Clone, Copy, Debug)]
enum CallKind {
    Close,
    Lock,
    Multi,
    /// A pause that the session may not survive.
    Pause,
    Read,
    Reconnect,
    Unlock,
    WatchTree,
    Write,
}

pub(super) fn adapt(script: &mut Script, rng: &mut ScriptRng) {
    script.tuning.feature_level = TREE_LEVEL;
    // Each lost packet ends a connection.
    script.network.loss_ppm /= 20;
    script.network.corrupt_ppm /= 20;
    if rng.percent(50) {
        // A write can then wait for a leader until after its session has expired.
        script.tuning.wait_max_us = 10_000_000;
    }
}

pub(super) fn calls(
    config: &SeedConfig,
    operations: u32,
    rng: &mut ScriptRng,
) -> Vec<Timed<ClientCall>> {
    let paths = &PATHS[..rng.uniform_u32(2, 6) as usize];
    let kinds = [
        (CallKind::Close, *rng.pick(&[0, 1, 2])),
        (CallKind::Lock, *rng.pick(&[0, 4, 10])),
        (CallKind::Multi, 10),
        (CallKind::Pause, *rng.pick(&[0, 1, 2])),
        (CallKind::Read, 40),
        (CallKind::Reconnect, *rng.pick(&[0, 2, 8])),
        (CallKind::Unlock, 4),
        (CallKind::WatchTree, *rng.pick(&[0, 2])),
        (CallKind::Write, 30),
    ];
    let (mut calls, mut client, mut at_us) = (Vec::new(), 0, 0);
    for index in 0..operations {
        if index == 0 || rng.percent(25) {
            at_us = rng.uniform(0, config.workload_end_us);
        }
        if index == 0 || rng.percent(35) {
            client = rng.uniform_u32(0, config.clients - 1);
        }
        if rng.percent(30) {
            at_us = (at_us + rng.log_uniform(100, 100_000)).min(config.workload_end_us);
        }
        let kind = rng.weighted(&kinds).expect("some weight is not zero");
        let call = StoreCall::ZooKeeper(call(kind, paths, rng));
        calls.push(Timed { at_us, item: ClientCall { client, call, retries: false } });
    }
    calls.sort_by_key(|call| call.at_us);
    calls
}

fn call(kind: CallKind, paths: &[&str], rng: &mut ScriptRng) -> ZooKeeperCall {
    let path = (*rng.pick(paths)).to_owned();
    match kind {
        CallKind::Close => ZooKeeperCall::Close,
        CallKind::Lock => ZooKeeperCall::Lock,
        CallKind::Multi => {
            ZooKeeperCall::Write((0..rng.uniform(2, 3)).map(|_| write(paths, rng)).collect())
        }
        CallKind::Pause => ZooKeeperCall::Reconnect { after_us: rng.uniform(1_000_000, 8_000_000) },
        CallKind::Read => ZooKeeperCall::Read {
            path,
            kind: *rng.pick(&[ZnodeRead::Children, ZnodeRead::Data, ZnodeRead::Exists]),
            watch: rng.percent(60),
            after_sync: rng.percent(25),
        },
        CallKind::Reconnect => ZooKeeperCall::Reconnect { after_us: 0 },
        CallKind::Unlock => ZooKeeperCall::Unlock,
        CallKind::WatchTree => ZooKeeperCall::WatchTree { path },
        CallKind::Write => ZooKeeperCall::Write(vec![write(paths, rng)]),
    }
}

fn write(paths: &[&str], rng: &mut ScriptRng) -> ZnodeWrite {
    let path = (*rng.pick(paths)).to_owned();
    let version = *rng.pick(&[-1, -1, -1, -1, 0, 1]);
    match rng.uniform(0, 11) {
        0 => ZnodeWrite::Check { path, version },
        1..=4 => ZnodeWrite::Create { path, is_ephemeral: rng.percent(30), is_sequential: false },
        5 => ZnodeWrite::Create { path, is_ephemeral: rng.percent(80), is_sequential: true },
        6 | 7 => ZnodeWrite::Delete { path, version },
        _ => ZnodeWrite::Set { path, version },
    }
}
