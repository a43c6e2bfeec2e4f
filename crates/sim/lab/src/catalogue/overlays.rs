//! Loads the bugs that are defined by files in `overlays/`.

use std::path::Path;
use std::sync::LazyLock;

use synod_overlay::{Overlay, read_all};

use super::{BugTier, KnownBug};

/// Read once from the source tree of this build, so the catalogue needs a checkout.
static OVERLAYS: LazyLock<Vec<Overlay>> = LazyLock::new(|| {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("overlays");
    read_all(&dir).unwrap_or_else(|error| panic!("{error}"))
});

static BUGS: LazyLock<Vec<KnownBug>> =
    LazyLock::new(|| OVERLAYS.iter().map(bug_from_overlay).collect());

pub(super) fn all() -> &'static [KnownBug] {
    &BUGS
}

fn bug_from_overlay(overlay: &'static Overlay) -> KnownBug {
    let tier = match overlay.tier {
        'E' => BugTier::Easy,
        'H' => BugTier::Hard,
        _ => BugTier::Medium,
    };
    KnownBug {
        id: &overlay.id,
        tier,
        description: &overlay.description,
        oracles: &overlay.oracles,
        source: &overlay.source,
        inapplicable: overlay.harmless_reason.as_deref(),
    }
}
