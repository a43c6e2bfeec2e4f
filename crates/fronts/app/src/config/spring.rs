//! The environment endpoint of Spring Cloud Config: `/{application}/{profiles}[/{label}]`.
//!
//! An application is a configuration, and each layer is one property source. The client merges the
//! sources and resolves placeholders. It requests the protocol's second version, which adds the
//! origin of each value, but also accepts the plain values of the first.

use axum::Extension;
use axum::extract::{Path, State};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;
use synod_rest::{Json, Problem, ProblemKind};
use synod_spec::ConfigFormat;

use super::feed::{ConfigFeed, ConfigSnapshot};
use super::rendered::{RenderedConfig, unreadable};
use crate::scope::TokenIdentity;
use crate::state::AppApi;

/// The configuration that applies to every application.
const SHARED_CONFIG: &str = "application";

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
    let snapshot = ConfigFeed::open(&api, &caller.app).await?.snapshot()?;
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
    Ok(())
}

/// Orders the layers as Spring does: by profile first, and then by application. The manifest's
/// active profiles rank between the requested profiles and the bases. Unknown names add no source.
fn environment(path: SpringPath, snapshot: &ConfigSnapshot) -> Result<SpringEnvironment, Problem> {
    let mut remaining = snapshot.clone();
    let names = split_list(&path.application).rev().chain([SHARED_CONFIG]);
    let configs: Vec<_> = names.filter_map(|name| remaining.remove_entry(name)).collect();
    let requested = split_list(&path.profiles).rev().flat_map(|profile| {
        let matching =
            configs.iter().filter(move |(_, config)| config.content.profiles.contains_key(profile));
        matching.map(move |entry| (entry, Some(profile)))
    });
    let active = configs.iter().flat_map(|entry @ (_, config)| {
        config.content.active.iter().rev().map(move |profile| (entry, Some(profile.as_str())))
    });
    let bases = configs.iter().map(|entry| (entry, None));
    let mut property_sources = Vec::<SpringPropertySource>::new();
    for ((name, config), profile) in requested.chain(active).chain(bases) {
        // The client recognizes a profile's source by `,PROFILE` or `-PROFILE` in its name.
        let suffix = profile.map(|profile| format!(",{profile}")).unwrap_or_default();
        let name = format!("synod:{name}{suffix}");
        if property_sources.iter().all(|source| source.name != name) {
            property_sources
                .push(SpringPropertySource { name, source: properties(config, profile)? });
        }
    }
    let versions = configs.iter().map(|(name, config)| format!("{name}@{}", config.head.number));
    Ok(SpringEnvironment {
        profiles: split_list(&path.profiles).map(str::to_owned).collect(),
        name: path.application,
        label: path.label,
        version: versions.collect::<Vec<_>>().join(","),
        property_sources,
    })
}

fn properties(
    config: &RenderedConfig,
    profile: Option<&str>,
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
    content.properties(profile).map_err(|error| unreadable(head, &error))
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
            ("b", "default", "b,eu b application"),
            ("b", "eu", "b,eu application,eu b application"),
            ("a,b", "dev", "b,dev a,dev application,dev b,eu b a application"),
        ] {
            let path = SpringPath {
                application: application.into(),
                profiles: profiles.into(),
                label: None,
            };
            let sources = environment(path, &snapshot).unwrap().property_sources;
            let names: Vec<_> =
                sources.iter().map(|source| source.name.replace("synod:", "")).collect();
            assert_eq!(names.join(" "), expected, "{application}/{profiles}");
        }
    }
}
