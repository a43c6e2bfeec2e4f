//! Runs the `Store` conformance suite against an in-process member.

use std::sync::{Arc, Mutex};

use synod_store::Store;
use synod_testkit::conformance;

use crate::support::open;

#[tokio::test(flavor = "multi_thread")]
async fn passes_store_conformance() {
    let directory = tempfile::tempdir().unwrap();
    let members = Arc::new(Mutex::new(Vec::new()));
    conformance::run(|| {
        let number = members.lock().unwrap().len();
        let path = directory.path().join(number.to_string());
        std::fs::create_dir(&path).unwrap();
        let member = open(&path);
        let store: Arc<dyn Store> = Arc::new(member.store());
        // Keep each member running until all cases have finished.
        members.lock().unwrap().push(member);
        async move { store }
    })
    .await;
    assert_eq!(members.lock().unwrap().len(), conformance::cases().len());
}
