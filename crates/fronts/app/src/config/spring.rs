//! The environment endpoint of Spring Cloud Config: `/{application}/{profiles}[/{label}]`.
//!
//! An application is a configuration, and its layers are property sources. The client merges the
//! sources and resolves placeholders. It requests the protocol's second version, which adds the
//! origin of each value, but also accepts the plain values of the first.
//!
//! A refresh replaces sources by name, and never removes one. So the names depend only on the
//! request, and a layer that does not exist is an empty source.

use std::collections::BTreeSet;

use axum::Extension;
use axum::extract::{Path, State};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;
use synod_rest::{Json, Problem, ProblemKind};
use synod_spec::ConfigFormat;

use crate::config_feed::rendered::{RenderedConfig, unreadable};
use crate::config_feed::{ConfigFeed, ConfigSnapshot};
use crate::scope::TokenIdentity;
use crate::state::AppApi;

/// The configuration that applies to every application.
const SHARED_CONFIG: &str = "application";

/// The limit on each list in the path. A response has a source for every pair of their items.
const LIST_ITEMS_MAX: usize = 64;

#[derive(Clone, Copy)]
enum SourceLayer<'a> {
    /// The manifest's active profiles, merged.
    Active,
    Base,
    Profile(&'a str),
}

/// `application` and `profiles` are comma-separated lists, in which later items override earlier ones.
#[derive(Deserialize)]
pub(super) struct SpringPath {
    application: String,
    profiles: String,
    label: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub(super) struct SpringEnvironment {
    name: String,
    profiles: Vec<String>,
    label: Option<String>,
    /// The version of each configuration, such as `orders@3,application@1`.
    version: String,
    /// Earlier sources override later ones.
    property_sources: Vec<SpringPropertySource>,
}

#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct SpringPropertySource {
    name: String,
    /// The properties, in the order of the document.
    #[serde(serialize_with = "serialize_as_map")]
    #[cfg_attr(feature = "schema", schemars(with = "serde_json::Map<String, Value>"))]
    source: Vec<(String, Value)>,
}

pub(super) async fn read(
    State(api): State<AppApi>,
    Extension(caller): Extension<TokenIdentity>,
    Path(path): Path<SpringPath>,
) -> Result<Json<SpringEnvironment>, Problem> {
    check_supported(&path)?;
    let snapshot = ConfigFeed::open(api.config_feeds(), &caller.app).await?.snapshot()?;
    environment(path, &snapshot).map(Json)
}

fn check_supported(path: &SpringPath) -> Result<(), Problem> {
    if let Some(label) = path.label.as_deref().filter(|label| !matches!(*label, "main" | "master"))
    {
        let detail = format!("there is no label {label:?}; use `main`, or omit the label");
        return Err(Problem::new(ProblemKind::ConfigNotFound, detail));
    }
    // `/{label}/{application}-{profiles}.yml` matches the same route.
    if let Some((_, "json" | "properties" | "yaml" | "yml")) = path.profiles.rsplit_once('.') {
        let detail = "merged files are not served here; read /v1/config/NAME instead";
        return Err(Problem::new(ProblemKind::EndpointNotFound, detail));
    }
    if split_list(&path.application).count().max(split_list(&path.profiles).count())
        > LIST_ITEMS_MAX
    {
        let detail = format!("request at most {LIST_ITEMS_MAX} applications, and as many profiles");
        return Err(Problem::new(ProblemKind::Unsupported, detail));
    }
    Ok(())
}

/// Orders the layers as Spring does: by profile first, and then by application. The manifest's
/// active profiles rank between the requested profiles and the bases.
fn environment(path: SpringPath, snapshot: &ConfigSnapshot) -> Result<SpringEnvironment, Problem> {
    let names = unique(split_list(&path.application).rev().chain([SHARED_CONFIG]));
    let requested = unique(split_list(&path.profiles).rev()).into_iter().map(SourceLayer::Profile);
    let mut property_sources = Vec::new();
    for layer in requested.chain([SourceLayer::Active, SourceLayer::Base]) {
        for name in &names {
            let source = snapshot.get(*name).map(|config| properties(config, layer)).transpose()?;
            let name = match layer {
                SourceLayer::Active => format!("synod:{name}+active"),
                SourceLayer::Base => format!("synod:{name}"),
                // The client recognizes a profile's source by `,PROFILE` or `-PROFILE` in its name.
                SourceLayer::Profile(profile) => format!("synod:{name},{profile}"),
            };
            property_sources
                .push(SpringPropertySource { name, source: source.unwrap_or_default() });
        }
    }
    let versions = names
        .iter()
        .filter_map(|name| Some(format!("{name}@{}", snapshot.get(*name)?.head.number)));
    let version = versions.collect::<Vec<_>>().join(",");
    Ok(SpringEnvironment {
        profiles: split_list(&path.profiles).map(str::to_owned).collect(),
        name: path.application,
        label: path.label,
        version,
        property_sources,
    })
}

fn properties(
    config: &RenderedConfig,
    layer: SourceLayer<'_>,
) -> Result<Vec<(String, Value)>, Problem> {
    let RenderedConfig { head, content, .. } = config;
    if content.format == ConfigFormat::Text {
        let detail = format!(
            "configuration {}/{} is plain text, which has no properties; set `format` in the \
             manifest",
            head.app, head.name
        );
        return Err(Problem::new(ProblemKind::Unsupported, detail));
    }
    let properties = match layer {
        SourceLayer::Active => content.active_properties(),
        SourceLayer::Base => content.properties(None),
        SourceLayer::Profile(name) if content.profiles.contains_key(name) => {
            content.properties(Some(name))
        }
        SourceLayer::Profile(_) => Ok(Vec::new()),
    };
    properties.map_err(|error| unreadable(head, &error))
}

fn unique<'a>(items: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut seen = BTreeSet::new();
    items.filter(|item| seen.insert(*item)).collect()
}

fn split_list(list: &str) -> impl DoubleEndedIterator<Item = &str> {
    list.split(',').map(str::trim)
}

fn serialize_as_map<S: Serializer>(
    pairs: &[(String, Value)],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_map(pairs.iter().map(|(key, value)| (key, value)))
}

#[cfg(test)]
mod tests {
    use synod_config::ConfigHead;
    use synod_document::ConfigContent;
    use synod_store::Revision;

    use super::*;

    fn config(name: &str, active: &[String]) -> RenderedConfig {
        let mut content = ConfigContent::new(ConfigFormat::Yaml, "k: 0").with_active(active);
        content.profiles = ["dev", "eu"].map(|name| (name.into(), "k: 1".into())).into();
        let head = ConfigHead {
            app: "shop".into(),
            name: name.into(),
            number: 1,
            revision: Revision::ZERO,
        };
        RenderedConfig::new(head, content).unwrap()
    }

    #[test]
    fn sources_are_ordered_by_profile_and_then_by_application() {
        let configs = [config("application", &[]), config("a", &[]), config("b", &["eu".into()])];
        let snapshot = configs.map(|config| (config.head.name.clone(), config.into())).into();
        for (application, profiles, expected) in [
            ("a", "default", "a application"),
            ("unknown", "unknown", "application"),
            ("application", "dev,dev", "application,dev application"),
            ("a", "dev, eu", "a,eu application,eu a,dev application,dev a application"),
            ("b", "default", "b+active b application"),
            ("b", "eu", "b,eu application,eu b+active b application"),
            ("a,b", "dev", "b,dev a,dev application,dev b+active b a application"),
        ] {
            let path = || SpringPath {
                application: application.into(),
                profiles: profiles.into(),
                label: None,
            };
            let mut sources = environment(path(), &snapshot).unwrap().property_sources;
            let removed = environment(path(), &ConfigSnapshot::new()).unwrap().property_sources;
            assert!(
                sources
                    .iter()
                    .map(|source| &source.name)
                    .eq(removed.iter().map(|source| &source.name)),
                "a refresh must replace every source"
            );
            sources.retain(|source| !source.source.is_empty());
            let names: Vec<_> =
                sources.iter().map(|source| source.name.replace("synod:", "")).collect();
            assert_eq!(names.join(" "), expected, "{application}/{profiles}");
        }
    }
}
