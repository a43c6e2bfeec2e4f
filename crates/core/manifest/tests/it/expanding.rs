//! Tests of `expand`.

use synod_manifest::expand;

use crate::app;

#[test]
fn writes_all_defaults() {
    let expanded = expand(&app(include_str!("../../testdata/shop.toml")));
    assert_eq!(expanded, include_str!("../../testdata/shop.expanded.toml"), "{expanded}");
}

#[test]
fn expansion_round_trips() {
    let app = app(include_str!("../../testdata/shop.toml"));
    let expanded = expand(&app);
    assert_eq!(crate::app(&expanded), app);
    assert_eq!(expand(&crate::app(&expanded)), expanded);
}
