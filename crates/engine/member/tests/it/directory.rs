//! Tests opening and inspecting data directories, and the errors for unusable ones.

use std::error::Error as _;
use std::fs;
use std::path::{Path, PathBuf};

use synod_member::{Member, OpenMemberError};

use crate::support::{open, options, put};

fn open_error(directory: &Path) -> String {
    let error = Member::open(options(directory)).expect_err("open must fail");
    let source = error.source().map(|source| format!(": {source}")).unwrap_or_default();
    format!("{error}{source}")
}

fn first_file(directory: &Path, prefix: &str) -> PathBuf {
    let mut names: Vec<PathBuf> = fs::read_dir(directory.join("data"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.file_name().unwrap().to_str().unwrap().starts_with(prefix))
        .collect();
    names.sort();
    names.swap_remove(0)
}

#[tokio::test]
async fn lock_error_names_holder() {
    let directory = tempfile::tempdir().unwrap();
    let member = open(directory.path());
    let text = open_error(directory.path());
    assert!(text.contains(&std::process::id().to_string()), "{text}");
    assert!(text.contains("lock"), "{text}");
    member.shutdown().await;
    open(directory.path());
}

#[tokio::test]
async fn reports_corruption_without_modifying_file() {
    let directory = tempfile::tempdir().unwrap();
    let member = open(directory.path());
    for n in 0..20 {
        put(&member.store(), &format!("key-{n}"), "value").await.unwrap();
    }
    member.shutdown().await;
    let segment = first_file(directory.path(), "wal-");
    let mut bytes = fs::read(&segment).unwrap();
    bytes[600] ^= 1;
    fs::write(&segment, &bytes).unwrap();

    let text = open_error(directory.path());
    let name = segment.file_name().unwrap().to_str().unwrap();
    assert!(text.contains(name) && text.contains("at byte") && text.contains("backup"), "{text}");
    assert_eq!(fs::read(&segment).unwrap(), bytes);
}

#[tokio::test]
async fn rejects_newer_format() {
    let directory = tempfile::tempdir().unwrap();
    open(directory.path()).shutdown().await;
    let format = first_file(directory.path(), "synod.format");
    let mut bytes = fs::read(&format).unwrap();
    bytes[8] = 7;
    fs::write(&format, bytes).unwrap();
    let text = open_error(directory.path());
    assert!(text.contains("format 7"), "{text}");
}

#[test]
fn rejects_file_as_data_dir() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("data"), "").unwrap();
    let error = Member::open(options(directory.path())).expect_err("no directory");
    assert!(matches!(error, OpenMemberError::Directory { .. }), "{error}");
}

#[tokio::test]
async fn creates_private_parent_directories() {
    use std::os::unix::fs::PermissionsExt;

    let directory = tempfile::tempdir().unwrap();
    let nested = directory.path().join("one/two");
    open(&nested).shutdown().await;
    for created in [&nested.join("data"), &nested, &directory.path().join("one")] {
        assert_eq!(
            fs::metadata(created).unwrap().permissions().mode() & 0o777,
            0o700,
            "{created:?}"
        );
    }
}

#[tokio::test]
async fn ignores_unrelated_files() {
    let directory = tempfile::tempdir().unwrap();
    open(directory.path()).shutdown().await;
    fs::write(directory.path().join("data/notes.txt"), "mine").unwrap();
    open(directory.path()).shutdown().await;
    assert!(directory.path().join("data/notes.txt").exists());
}

#[tokio::test]
async fn inspect_does_not_modify_directory() {
    let directory = tempfile::tempdir().unwrap();
    let member = open(directory.path());
    let data = directory.path().join("data");
    assert!(matches!(synod_member::inspect(&data), Err(OpenMemberError::Lock(_))), "it is in use");
    put(&member.store(), "key", "value").await.unwrap();
    let identity = member.identity();
    member.shutdown().await;
    let names = || {
        let entries = fs::read_dir(&data).unwrap().map(|entry| entry.unwrap());
        let mut names: Vec<_> =
            entries.map(|entry| (entry.file_name(), entry.metadata().unwrap().len())).collect();
        names.sort();
        names
    };
    let before = names();
    assert_eq!(synod_member::identity(&data).unwrap(), Some(identity));
    assert_eq!(synod_member::identity(&data.join("missing")).unwrap(), None);
    let inspection = synod_member::inspect(&data).unwrap();
    assert_eq!((inspection.identity, inspection.report.is_new), (identity, false));
    assert!(inspection.report.replayed > 0);
    assert_eq!(names(), before);
}
