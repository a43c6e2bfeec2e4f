//! The shop's manifest beside this crate, checked as `synod check` does.

use std::path::Path;

use synod_manifest::{ManifestOptions, parse};
use synod_spec::App;

fn app(profile: Option<&str>) -> App {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../app.toml").canonicalize().unwrap();
    let text = std::fs::read_to_string(&path).unwrap();
    let options =
        ManifestOptions { profile: profile.map(Into::into), ..ManifestOptions::default() };
    parse(&text, &path, &options).unwrap_or_else(|problems| panic!("{problems:?}"))
}

#[test]
fn manifest_is_valid_in_every_profile() {
    for (profile, dir) in [(None, "release"), (Some("dev"), "debug")] {
        let app = app(profile);
        let rust: Vec<_> =
            app.services.values().filter(|service| service.build.is_some()).collect();
        assert_eq!(rust.len(), 4);
        for service in rust {
            let program = format!("{:?}", service.run[0]);
            assert!(program.contains(&format!("../../target/{dir}/shop-")), "{program}");
        }
    }
}

#[test]
fn cluster_profile_is_portable() {
    assert!(app(Some("cluster")).services.values().all(synod_spec::Service::is_portable));
}

#[test]
fn routes_tenth_of_requests_to_next_version() {
    let web = &app(None).routes["web"];
    let shares: Vec<_> = web.to.iter().map(|to| (to.service.as_str(), to.weight)).collect();
    assert_eq!(shares, [("order", 90), ("order-next", 10)]);
}
