//! Fuzzes the manifest parser.

use std::path::Path;

use synod_manifest::{ManifestOptions, expand, parse};

use crate::target::FuzzTarget;

const SHOP_MANIFEST: &str = include_str!("../../../examples/shop/app.toml");

const SMALL_MANIFEST: &str = r#"
app = "a"
[vars]
word = "w"
[service.s]
run = ["program", "--port", "$PORT", "${vars.word}"]
ports = { http = "auto" }
health.ready = "http:/healthz"
instances = 2
env = { KEY = "${service.t.url}" }
[service.t]
run = "other"
ports = { tcp = 9000 }
[service.u]
kind = "task"
run = "true"
needs = ["t:ready"]
[route.r]
host = "a.localhost"
path = "/"
to = "s"
[profile.p.service.s]
instances = 3
"#;

pub(crate) const TARGET: FuzzTarget = FuzzTarget {
    name: "manifest",
    samples: || vec![SHOP_MANIFEST.into(), SMALL_MANIFEST.into()],
    run: |bytes| {
        let text = String::from_utf8_lossy(bytes);
        let (path, options) = (Path::new("/apps/app.toml"), ManifestOptions::default());
        if let Ok(app) = parse(&text, path, &options) {
            // The manifest must round-trip when expanded with all defaults.
            assert_eq!(parse(&expand(&app), path, &options), Ok(app));
        }
    },
    heap_per_byte: 4096,
    heap_base: 4 << 20,
};
