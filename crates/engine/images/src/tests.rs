use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;

use ruzstd::encoding::{CompressionLevel, compress_to_vec};
use synod_oci::Digest;
use tar::EntryType::{Directory, GNULongName, Link, Regular, Symlink};
use tar::{Builder, EntryType, Header};

use crate::unpack::{ArchiveKind, unpack};
use crate::{ImageError, ImageStore, TaggedImages, stream};

fn header(kind: EntryType, path: &str, target: &str, size: u64) -> Header {
    let mut header = Header::new_gnu();
    // The setter would refuse some of these paths.
    header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
    header.set_link_name_literal(target).unwrap();
    header.set_entry_type(kind);
    header.set_mode(0o755);
    header.set_size(size);
    header.set_cksum();
    header
}

#[test]
fn no_entry_changes_anything_outside_the_root() {
    let temp = tempfile::tempdir().unwrap();
    let (root, outside) = (temp.path().join("root"), temp.path().join("file"));
    fs::write(&outside, "kept").unwrap();
    let mode = outside.metadata().unwrap().mode();
    let cases: [(&[_], bool); 7] = [
        (&[(Regular, "../file", "")], false),
        (&[(Link, "a", "../file")], false),
        (&[(Symlink, "up", ".."), (Regular, "up/file", "")], true),
        (&[(Symlink, "up", temp.path().to_str().unwrap()), (Regular, "up/file", "")], false),
        (&[(Symlink, "up", ".."), (Link, "a", "up/file")], false),
        (&[(Symlink, "a", "../file"), (Link, "b", "a"), (Regular, "a", "")], true),
        (&[(Symlink, "a", "../file"), (Directory, "a", ""), (Regular, "a", "")], true),
    ];
    for (entries, is_valid) in cases {
        let mut archive = Builder::new(Vec::new());
        for (kind, path, target) in entries {
            archive.append(&header(*kind, path, target, 0), io::empty()).unwrap();
        }
        fs::create_dir(&root).unwrap();
        let result = unpack(&mut &archive.into_inner().unwrap()[..], &root, ArchiveKind::Plain);
        assert_eq!(result.is_ok(), is_valid, "{entries:?}: {result:?}");
        let after = outside.metadata().unwrap();
        assert_eq!((after.len(), after.mode(), after.nlink()), (4, mode, 1), "{entries:?}");
        fs::remove_dir_all(&root).unwrap();
    }
}

#[test]
fn refuses_oversized_entries() {
    let root = tempfile::tempdir().unwrap();
    for (kind, limit) in [(Regular, "32 GiB"), (GNULongName, "1 MiB")] {
        let header = header(kind, "a", "", 1 << 40);
        let mut archive = header.as_bytes().chain(io::repeat(b'a').take(4 << 20));
        let error = unpack(&mut archive, root.path(), ArchiveKind::Plain).unwrap_err();
        assert!(error.to_string().contains(limit), "{error}");
    }
}

#[test]
fn reads_all_zstd_frames() {
    let frame = |text: &str| compress_to_vec(text.as_bytes(), CompressionLevel::Fastest);
    let skipped = vec![0x50, 0x2a, 0x4d, 0x18, 1, 0, 0, 0, 7];
    let input = [frame("one"), skipped.clone(), frame("two"), skipped].concat();
    assert_eq!(io::read_to_string(stream::decompress(&mut &input[..]).unwrap()).unwrap(), "onetwo");
}

#[test]
fn download_resumes_unless_it_is_damaged() {
    let temp = tempfile::tempdir().unwrap();
    let store = ImageStore::new(temp.path()).writer().unwrap();
    let digest = Digest::of(b"right");
    store.download(&digest).unwrap().write_all(b"wrong").unwrap();
    let resumed = store.download(&digest).unwrap();
    assert_eq!(resumed.offset(), 5);
    assert!(matches!(resumed.unpack(&digest), Err(ImageError::DigestMismatch { .. })));
    assert_eq!(store.download(&digest).unwrap().offset(), 0);
}

#[test]
fn keeps_artifacts_by_content_until_they_are_pruned() {
    let (temp, source) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = ImageStore::new(temp.path());
    let writer = store.writer().unwrap();
    let [first, second, third] = ["one", "two", "one"].map(|text| {
        fs::write(source.path().join("file"), text).unwrap();
        writer.pack_artifact(source.path()).unwrap()
    });
    assert_eq!(first, third);
    assert!(store.pruner().unwrap().is_none());
    drop(writer);

    let roots = BTreeSet::from([second.clone()]);
    let report = store.pruner().unwrap().unwrap().prune(&roots, TaggedImages::Keep).unwrap();
    assert_eq!(report.artifacts, 1);
    assert!(matches!(store.artifact(&first), Err(ImageError::Missing(_))));
    assert_eq!(fs::read(store.artifact(&second).unwrap().join("file")).unwrap(), b"two");
}
