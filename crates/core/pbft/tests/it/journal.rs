//! The journal does not grow with the history.

use synod_pbft::PbftOptions;

use crate::cluster::PbftTestCluster;

#[test]
fn compacts_records_covered_by_two_snapshots() {
    let mut cluster = PbftTestCluster::new(PbftOptions {
        checkpoint_period: 4,
        window: 12,
        ..PbftOptions::default()
    });
    cluster.run(2_005, 10);
    assert!(cluster.statuses().iter().all(|status| status.executed.get() == 200));
    // A batch has three records, and the last two periods are kept.
    assert!(cluster.longest_journal() <= 40, "{}", cluster.longest_journal());
}
