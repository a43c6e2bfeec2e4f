//! Checks that the bug catalogue is in sync with the docs and the code.

use std::fs;
use std::path::Path;

use synod_lab::KillMatrix;

#[test]
fn mutants_page_is_up_to_date() {
    let crate_dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    let kills = fs::read_to_string(crate_dir.join("testdata/kills.json")).expect("read kills.json");
    let page = fs::read_to_string(crate_dir.join("../../../docs/internals/mutants.md"))
        .expect("read mutants.md");
    let matrix = KillMatrix::parse(&kills).expect("parse kills.json");
    assert!(
        matrix.to_markdown() == page,
        "docs/internals/mutants.md is not up to date: run `cargo xtask mutants page`"
    );
}

#[test]
fn overlays_apply_cleanly() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    for dir in [synod_overlay::FOLDER, synod_overlay::BYZANTINE_FOLDER] {
        let overlays = synod_overlay::read_all(&root.join(dir));
        let overlays = overlays.unwrap_or_else(|error| panic!("{error}"));
        if let Err(errors) =
            synod_overlay::apply(&overlays, |path| fs::read_to_string(root.join(path)).ok())
        {
            let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
            panic!("{}", errors.join("\n"));
        }
    }
}
