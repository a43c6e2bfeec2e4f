//! Tests of `expand`.

use synod_manifest::expand;

use crate::app;

#[test]
fn writes_all_defaults() {
    let expanded = expand(&app(include_str!("../../testdata/shop.toml")));
    assert_eq!(expanded, include_str!("../../testdata/shop.expanded.toml"), "{expanded}");
}

#[test]
fn placement_round_trips() {
    let app = app(r#"
        app = "a"
        [service.s]
        kind = "daemon"
        run = "x"
        place = { require = ["gpu", "zone!=a"], spread = "rack" }
    "#);
    let place = &app.services["s"].place;
    assert_eq!(
        (place.per_node, place.require.len(), place.spread.as_deref()),
        (true, 2, Some("rack"))
    );
    assert_eq!(crate::app(&expand(&app)), app);
}

#[test]
fn expansion_round_trips() {
    let app = app(include_str!("../../testdata/shop.toml"));
    let expanded = expand(&app);
    assert_eq!(crate::app(&expanded), app);
    assert_eq!(expand(&crate::app(&expanded)), expanded);
}
