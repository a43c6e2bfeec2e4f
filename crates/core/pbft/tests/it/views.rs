//! Tests the conditions under which the primary is replaced. The timeout is one second.

use synod_pbft::{PbftMessage, PbftOptions};

use crate::cluster::{FAST_NETWORK, PbftTestCluster};

#[test]
fn keeps_fast_primary() {
    let mut cluster = PbftTestCluster::new(PbftOptions::default());
    cluster.run(6_050, 100);
    assert_eq!(cluster.views(), [0; 4]);
    assert!(cluster.statuses().iter().all(|status| status.executed.get() == 60));
}

#[test]
fn replaces_slow_primary_within_timeout() {
    let mut cluster = PbftTestCluster::new(PbftOptions::default());
    cluster.latency = |from, _, message| match (from, message) {
        (1, PbftMessage::PrePrepare { .. }) => Some(300),
        _ => Some(1),
    };
    cluster.run(1_900, 100);
    assert_eq!(cluster.views(), [0; 4], "no request waits for a whole timeout");
    cluster.run(4_000, 100);
    assert_eq!(cluster.views(), [1; 4]);
}

#[test]
fn keeps_primary_on_slow_network() {
    let mut cluster = PbftTestCluster::new(PbftOptions::default());
    cluster.latency = |_, _, _| Some(100);
    cluster.run(6_000, 100);
    assert_eq!(cluster.views(), [0; 4]);
}

#[test]
fn replaces_silent_primary_after_timeout() {
    let mut cluster = PbftTestCluster::new(PbftOptions::default());
    cluster.latency = |from, _, _| (from != 1).then_some(1);
    cluster.run(1_250, 100);
    assert_eq!(cluster.views(), [1; 4]);
    assert!(cluster.statuses().iter().all(|status| status.executed.get() > 0));
}

#[test]
fn partitioned_member_stays_in_view() {
    let mut cluster = PbftTestCluster::new(PbftOptions::default());
    cluster.latency = |from, to, _| (from != 4 && to != 4).then_some(1);
    cluster.run(3_000, 100);
    assert!(cluster.statuses()[3].suspects);

    cluster.latency = FAST_NETWORK;
    cluster.run(1_000, 100);
    // Isolate member 3, so that a quorum needs member 4.
    cluster.latency = |from, to, _| (from != 3 && to != 3).then_some(1);
    cluster.run(550, 100);
    assert_eq!(cluster.views(), [0; 4]);
    assert_eq!(cluster.statuses()[3].executed.get(), 45);
}
