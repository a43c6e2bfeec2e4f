use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use synod_controller::{ChangeNote, ControlKeyspace, VersionedRecord};
use synod_spec::SecretSource;
use synod_store::{Consistency, KeyRange, Op, Put, RangeRequest, Store, Txn};
use synod_testkit::{FaultyStore, WritePhase};
use tempfile::TempDir;

use crate::keyring::Keyring;
use crate::record::SecretRecord;
use crate::*;

/// A daemon's view of the secret `shop/db`.
struct Fixture {
    store: Arc<FaultyStore>,
    control: ControlKeyspace,
    dir: TempDir,
    secrets: SecretStore,
}

impl Fixture {
    fn new() -> Self {
        Self::on(FaultyStore::in_memory())
    }

    fn on(store: Arc<FaultyStore>) -> Self {
        let (control, dir) = (ControlKeyspace::new(store.clone()), tempfile::tempdir().unwrap());
        Self { secrets: SecretStore::new(control.clone(), dir.path()), store, control, dir }
    }

    async fn prepare(&self, step: &str) -> Result<PreparedSecret, SecretError> {
        let (verb, value) = step
            .split_once(' ')
            .map_or((step, None), |(verb, value)| (verb, Some(SecretValue::new(value))));
        let (note, env) = (ChangeNote::default(), SecretSource::Env("DB".into()));
        let apply =
            |source| self.secrets.prepare_apply("shop", "db", source, value.as_ref(), &note);
        let change = match verb {
            "finish" => SecretChange::Finish,
            "generate" => return apply(&SecretSource::Generate { bytes: 33 }).await,
            "rm" => SecretChange::Remove,
            "rotate" => SecretChange::Rotate(value),
            "set" => SecretChange::Set(value.unwrap()),
            "up" => return apply(&env).await,
            _ => panic!("unknown step {step}"),
        };
        self.secrets.prepare("shop", "db", &change, &note).await
    }

    /// Returns the error's variant, or each version that can be revealed afterwards.
    async fn run(&self, step: &str) -> String {
        match self.prepare(step).await {
            Ok(prepared) => assert!(self.store.txn(prepared.txn).await.unwrap().succeeded),
            Err(error) => {
                return format!("{error:?}")
                    .chars()
                    .take_while(char::is_ascii_alphabetic)
                    .collect();
            }
        }
        let mut values = Vec::new();
        for version in 1..6 {
            if let Ok(value) = self.secrets.reveal("shop", "db", version).await {
                values.push(format!("{version}={}", value.as_bytes().escape_ascii()));
            }
        }
        values.join(" ")
    }

    /// Runs a script of the form `step -> expected; ...`.
    async fn check(&self, script: &str) {
        for line in script.split("; ") {
            let (step, expected) = line.split_once(" ->").unwrap();
            assert_eq!(self.run(step).await, expected.trim(), "`{line}` in `{script}`");
        }
    }

    async fn get<T: VersionedRecord>(&self, key: &str) -> T {
        let request =
            RangeRequest::new(self.control.id().await.unwrap(), KeyRange::key(key.to_owned()));
        let response = self.store.range(request, Consistency::Linearizable).await.unwrap();
        T::from_key_value(&response.kvs[0]).unwrap().1
    }

    async fn put(&self, key: &str, value: Vec<u8>) {
        let put = Put::new(self.control.id().await.unwrap(), key.to_owned(), value);
        self.store.txn(Txn::new(vec![Op::Put(put)])).await.unwrap();
    }

    fn roots(&self) -> RootKeys {
        RootKeys::load(self.dir.path()).unwrap()
    }
}

#[tokio::test]
async fn commands_and_applies_follow_the_rules() {
    for script in [
        "up -> Unset; rotate a -> NotFound; rm -> NotFound; set  -> InvalidSize",
        "set a -> 1=a; set a -> 1=a; up -> 1=a; generate -> 1=a; up b -> 2=b",
        "up a -> 1=a; set b -> 2=b; up a -> 2=b; up b -> 2=b; up c -> 3=c",
        "up a -> 1=a; rm ->; up a -> Removed; up -> Unset; set b -> 3=b; up a -> 3=b",
        "up a -> 1=a; rotate -> NotGenerated; rotate a -> SameValue; finish -> 1=a",
        "up a -> 1=a; rotate b -> 1=a 2=b; rotate c -> RotationOpen; finish -> 2=b; up a -> 2=b",
        "set a -> 1=a; rotate b -> 1=a 2=b; set c -> 1=a 3=c; rm ->",
    ] {
        Fixture::new().check(script).await;
    }
}

#[tokio::test]
async fn generates_once_and_bounds_history() {
    let fixture = Fixture::new();
    let first = fixture.run("generate").await;
    assert_eq!(first.len(), "1=".len() + 66);
    assert_eq!(fixture.prepare("generate").await.unwrap().txn, Txn::default());
    assert!(fixture.run("rotate").await.starts_with(&format!("{first} 2=")));
    for number in 3..=105 {
        let prepared = fixture.prepare(&format!("set {number}")).await.unwrap();
        fixture.store.txn(prepared.txn).await.unwrap();
    }
    let history = fixture.secrets.history("shop", "db").await.unwrap();
    assert_eq!((history.len(), history[0].number, history[99].number), (100, 105, 1));
}

#[tokio::test]
async fn restore_without_key_revives_and_regenerates_nothing() {
    for (before, after) in [
        ("up a -> 1=a", "up -> Unreadable; generate -> Unreadable; up a -> 2=a; up a -> 2=a"),
        ("up a -> 1=a; rm ->", "up a -> Removed"),
        (
            "up a -> 1=a; rotate b -> 1=a 2=b",
            "up a -> Unreadable; set c -> 3=c; up a -> 3=c; rotate d -> 3=c 4=d",
        ),
    ] {
        let old = Fixture::new();
        old.check(before).await;
        let mut keyring: Keyring = old.get("keyring").await;
        keyring.restored = true;
        old.put("keyring", keyring.encode()).await;
        Fixture::on(old.store.clone()).check(after).await;
    }
}

#[tokio::test]
async fn second_daemon_needs_the_same_key() {
    let first = Fixture::new();
    let second = Fixture::on(first.store.clone());
    first.check("set a -> 1=a").await;
    second.check("up -> Unreadable; set b -> KeyMismatch").await;
    assert!(matches!(second.secrets.rotate_key(false).await, Err(SecretError::KeyMismatch { .. })));
    assert!(second.roots().is_empty());
    second.secrets.rotate_key(true).await.unwrap();
    first.check("up -> 1=a; set b -> KeyMismatch").await;
    first.roots().add_to(second.dir.path()).unwrap();
    second.check("rotate b -> 1=a 2=b").await;
}

#[tokio::test]
async fn creates_key_lazily_and_never_replaces_a_damaged_one() {
    let fixture = Fixture::new();
    let (source, note) = (SecretSource::Generate { bytes: 16 }, ChangeNote::default());
    fixture.secrets.dry_run().prepare_apply("shop", "db", &source, None, &note).await.unwrap();
    assert_eq!(fixture.secrets.key_status().await.unwrap().id, None);
    assert_eq!(fs::read_dir(fixture.dir.path()).unwrap().count(), 0);
    fixture.check("set a -> 1=a").await;
    let path = fixture.dir.path().join(ROOT_KEY_FILE);
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let (roots, damaged) = (fixture.roots(), GOLDEN_ROOT.replace("AQEB", "AQEC"));
    fs::write(&path, &damaged).unwrap();
    fixture.check("set b -> KeyFile").await;
    assert!(roots.add_to(fixture.dir.path()).is_err());
    assert_eq!(fs::read_to_string(&path).unwrap(), damaged);
}

#[tokio::test]
async fn interrupted_key_rotation_loses_nothing() {
    for phase in [WritePhase::Before, WritePhase::After] {
        let fixture = Fixture::new();
        fixture.check("set a -> 1=a").await;
        let held = fixture.store.hold_txn(phase, |_| true);
        tokio::select! {
            _ = fixture.secrets.rotate_key(false) => panic!("the transaction is held"),
            _ = held => {}
        }
        fixture.check("rotate b -> 1=a 2=b").await;
        fixture.secrets.rotate_key(false).await.unwrap();
        let newest = RootKeys(fixture.roots().0.split_off(2));
        fs::write(fixture.dir.path().join(ROOT_KEY_FILE), newest.to_text()).unwrap();
        fixture.check("up -> 1=a 2=b").await;
    }
}

#[tokio::test]
async fn old_key_and_old_backup_do_not_open_new_values() {
    let fixture = Fixture::new();
    fixture.check("set a -> 1=a").await;
    let (old_roots, old_keyring) = (fixture.roots(), fixture.get::<Keyring>("keyring").await);
    let under_old_key = fixture.prepare("set b").await.unwrap();
    fixture.secrets.rotate_key(false).await.unwrap();
    assert!(!fixture.store.txn(under_old_key.txn).await.unwrap().succeeded);
    fixture.check("set b -> 2=b").await;
    let current = fixture.get::<SecretRecord>("secrets/shop/db").await.current.unwrap();
    let mut ciphertext = serde_json::to_value(current.ciphertext).unwrap();
    ciphertext["key"] = 0.into();
    let ciphertext = serde_json::from_value(ciphertext).unwrap();
    assert!(old_keyring.decrypt(&old_roots, "secrets/shop/db/2", &ciphertext).is_err());
}

// Node.js's crypto module encrypted these.
const GOLDEN_ROOT: &str =
    "synod-root-key-1:4c0b69803f7c5db7:AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=\n";
const GOLDEN_KEYRING: &str = r#"{"keys":[{"synod_root_key":"4c0b69803f7c5db7","data":"KmH0/BlfdVWIOWlb9z/rnqJPtO9l2DL+r+aJP5VarE19XOAdcJkAYMjI4yEijPVXeRTrkgui1kQWDqrt"}],"restored":true}"#;
const GOLDEN_SECRET: &str = r#"{"history":[{"number":1,"origin":"source","note":{"author":"ci","message":"","at_ms":7}},{"number":2,"origin":"rotate","note":{"author":"ci","message":"","at_ms":7}}],"current":{"version":2,"ciphertext":{"key":0,"data":"Kqys66lbrUUUU0OKN2PjvhEDhJNPOIFWbaXwwyk="}},"previous":{"version":1,"ciphertext":{"key":0,"data":"2Zf0OHY614LDNokKzri/ZXapmd3aIcGmop8PuKQ="}},"source":{"key":0,"data":"rRg+YJzowS3o8MQmify2rNFSPPVH7oSwPmrcObWrnhecqq893uC8u9753LE+2gAss3Xg7MFUy7cbdE7B"},"generate_bytes":32}"#;

#[tokio::test]
async fn reads_golden_records_only_in_their_place() {
    let fixture = Fixture::new();
    fs::write(fixture.dir.path().join(ROOT_KEY_FILE), GOLDEN_ROOT).unwrap();
    fixture.put("keyring", GOLDEN_KEYRING.into()).await;
    fixture.put("secrets/shop/db", GOLDEN_SECRET.into()).await;
    assert_eq!(fixture.roots().to_text(), GOLDEN_ROOT);
    assert_eq!(fixture.get::<Keyring>("keyring").await.encode(), GOLDEN_KEYRING.as_bytes());
    assert_eq!(
        fixture.get::<SecretRecord>("secrets/shop/db").await.encode(),
        GOLDEN_SECRET.as_bytes()
    );
    fixture.check("up a -> 1=a 2=b").await;
    for (app, name, version) in [("bank", "db", 2), ("shop", "key", 2), ("shop", "db", 3)] {
        let moved = GOLDEN_SECRET.replace("\"version\":2", &format!("\"version\":{version}"));
        fixture.put(&format!("secrets/{app}/{name}"), moved.into()).await;
        let revealed = fixture.secrets.reveal(app, name, version).await;
        assert!(matches!(revealed, Err(SecretError::Corrupt(_))));
    }
}

#[test]
fn scanner_finds_key_across_chunks() {
    for len in 1..GOLDEN_KEYRING.len() {
        let mut scanner = RootKeyScanner::default();
        GOLDEN_KEYRING.as_bytes().chunks(len).for_each(|chunk| scanner.push(chunk));
        assert_eq!(scanner.finish().as_deref(), GOLDEN_ROOT.split(':').nth(1));
    }
}

#[test]
fn only_a_single_line_loses_its_ending() {
    let read = |bytes: &[u8]| SecretValue::from_file_content(bytes.to_vec());
    for line in ["a ", "a \n", "a \r\n", "\u{feff}a ", "\u{feff}a \r\n"] {
        assert_eq!(read(line.as_bytes()).as_bytes(), b"a ");
    }
    for other in [&b"a\nb\n"[..], b"a\n\n", b"\xff\n", b"\0\n"] {
        assert_eq!(read(other).as_bytes(), other);
    }
}

#[test]
fn errors_and_debug_hide_the_value() {
    assert_eq!(format!("{:?}", SecretValue::new("4711")), "***");
    for json in ["4711", "\"4711!\"", "[4711]"] {
        assert!(
            !serde_json::from_str::<SecretValue>(json).unwrap_err().to_string().contains("4711")
        );
    }
}
