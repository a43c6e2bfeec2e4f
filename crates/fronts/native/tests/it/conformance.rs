//! The port's conformance suite, against a member behind a connection.

use std::sync::{Arc, Mutex};

use synod_store::Store;
use synod_testkit::conformance;

use crate::subject::Subject;

#[tokio::test(flavor = "multi_thread")]
async fn a_remote_member_is_a_store() {
    let subjects = Arc::new(Mutex::new(Vec::new()));
    conformance::run(|| {
        let subjects = Arc::clone(&subjects);
        async move {
            let subject = Subject::start().await;
            let store: Arc<dyn Store> = Arc::new(subject.client().await);
            subjects.lock().unwrap().push(subject);
            store
        }
    })
    .await;
    assert_eq!(subjects.lock().unwrap().len(), conformance::cases().len());
}
