use synod_datadir::access::ClusterAccess;

use super::client::Entry;
use super::*;

fn entries(rows: &[(&str, &str, u64)]) -> Entries {
    let entry = |&(key, value, flags): &(&str, &str, u64)| Entry {
        key: key.into(),
        value: Some(value.into()),
        flags,
        modify_index: 7,
        session: String::new(),
    };
    rows.iter().map(entry).map(|entry| (entry.key.clone(), entry)).collect()
}

#[test]
fn only_replace_overwrites_and_deletes() {
    let source = entries(&[("flags", "YQ==", 1), ("new", "", 0), ("same", "YQ==", 0)]);
    let mut target = entries(&[("extra", "", 0), ("flags", "YQ==", 2), ("same", "YQ==", 0)]);
    let summary = |target: &Entries, replace| match plan(&source, target, replace) {
        Ok(writes) => writes
            .iter()
            .map(|write| format!("{:?} {} {};", write.verb, write.key, write.index))
            .collect(),
        Err(error) => error.to_string(),
    };
    assert_eq!(summary(&target, true), "Cas flags 7;Cas new 0;DeleteCas extra 7;");
    assert!(summary(&target, false).contains(r#""flags" differs"#));
    target.remove("flags");
    target.get_mut("extra").unwrap().session = "holder".into();
    assert_eq!(summary(&target, false), "Cas flags 0;Cas new 0;");
    assert!(summary(&target, true).contains(r#""extra" is locked"#));
}

#[test]
fn large_values_are_written_alone() {
    let large = "A".repeat(BATCH_BYTES);
    let write = |value| Write { verb: Verb::Cas, key: "k", value, flags: 0, index: 0 };
    let writes: Vec<_> = (0..43).map(|n| write(if n == 40 { &large } else { "" })).collect();
    assert_eq!(batches(&writes).map(<[_]>::len).collect::<Vec<_>>(), [32, 8, 1, 2]);
}

#[test]
fn unusable_addresses_are_refused_before_connecting() {
    for (url, expected) in [
        ("consul://consul.invalid:8500", "unencrypted"),
        ("consul://localhost", "HOST:PORT"),
        ("consul://localhost:1/prefix", "HOST:PORT"),
        ("etcd://localhost:1", "HOST:PORT"),
    ] {
        let endpoint = ConsulEndpoint {
            url: url.into(),
            access: ClusterAccess::default(),
            token_file: Some("token".into()),
        };
        let error = KvClient::new(&endpoint, "--source").err().unwrap().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
