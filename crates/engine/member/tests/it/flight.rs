//! The flight recorder of a running member.

use synod_member::Member;
use synod_replica::FlightRecording;

use crate::support::{get_value, open, options, put};

#[tokio::test]
async fn recording_replays() {
    let directory = tempfile::tempdir().unwrap();
    let member = open(directory.path());
    put(&member.store(), "before", "x").await.unwrap();
    assert_eq!(member.flight_recording().await.unwrap(), None);
    member.shutdown().await;

    let mut options = options(directory.path());
    options.flight_recorder_bytes = Some(1 << 20);
    let member = Member::open(options).expect("reopen member");
    let store = member.store();
    for n in 0..50 {
        put(&store, "key", &n.to_string()).await.unwrap();
    }
    assert_eq!(get_value(&store, "before").await.as_deref(), Some("x"));
    let bytes = member.flight_recording().await.unwrap().expect("recorder is enabled");
    let recording = FlightRecording::read(&bytes).expect("decode recording");
    let replica = recording
        .replay(|_, _, _| ())
        .expect("replay opens the replica")
        .expect("replay matches the recording");
    assert_eq!(replica.identity(), member.identity());
    assert!(replica.applied().get() > 50);
    member.shutdown().await;
}
