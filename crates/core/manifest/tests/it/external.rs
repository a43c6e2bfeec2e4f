//! Tests of `[external.NAME]`.

use synod_manifest::{ManifestOptions, expand};

use crate::{app, read, read_with};

const GUIDE: &str = include_str!("../../../../../docs/discovery/external.md");

#[test]
fn expansion_round_trips() {
    let examples = GUIDE.split("```toml\n").skip(1).filter_map(|block| block.split("```").next());
    let full =
        "app = 'a'\nexternal.e = { consul = 'E_1', tag = 'v2', proto = 'grpc', deadline = '1s' }";
    for parsed in examples.chain([full]).map(app) {
        assert!(
            parsed
                .services
                .values()
                .any(|service| service.external.is_some() || service.consul.is_some())
        );
        assert_eq!(app(&expand(&parsed)), parsed);
    }
}

#[test]
fn profile_swaps_services_and_external_services() {
    let text = "app = 'a'\nexternal.e.consul = 'e'\nservice.s.run = 'x'\n\
                [profile.p]\nservice.e.run = 'x'\nexternal.s.consul = 's'";
    let options = ManifestOptions { profile: Some("p".into()), ..ManifestOptions::default() };
    let services = read_with(text, &options).unwrap().services;
    assert_eq!(["e", "s"].map(|name| services[name].external.is_some()), [false, true]);
}

#[test]
fn each_mistake_is_reported_once() {
    for (lines, expected) in [
        ("", "external.e.consul: is missing"),
        ("consul = ''", "1 to 256 bytes"),
        ("consul = 'http://localhost:8500'", "not a URL"),
        ("consul = 'e'\nrun = 'x'", "external.e.run: unknown key"),
        ("consul = 'e'\nproto = 'tcp'\ndeadline = '1s'", "no http or grpc port"),
        ("consul = 'e'\n[service.e]\nrun = 'x'", "[service.e] has the same name"),
    ] {
        let text =
            format!("app = 'a'\n[service.s]\nrun = 'x'\nneeds = ['e']\n[external.e]\n{lines}");
        let problems = read(&text).unwrap_err();
        assert!(problems.len() == 1 && problems[0].to_string().contains(expected), "{problems:?}");
    }
}
