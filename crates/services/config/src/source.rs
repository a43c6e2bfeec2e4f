//! Merges the sources that an apply sends with the current content.
//!
//! A content consists of *parts*: the base, each profile, the list of active profiles and the
//! schema. A part keeps its current value unless its source has changed since the last apply.

use std::collections::BTreeMap;

use synod_document::{ConfigContent, format_name};
use synod_store::Digest;

/// Digests by part.
pub(crate) type PartDigests = BTreeMap<String, String>;

// These names are stored.
const ACTIVE: &str = "active profiles";
const BASE: &str = "base";
const SCHEMA: &str = "schema";

fn profile_part(profile: &str) -> String {
    format!("profile {profile}")
}

pub(crate) fn digests(content: &ConfigContent) -> PartDigests {
    let digest = |text: &str| {
        let mut digest = Digest::default();
        digest.add(format!("{}\n{text}", format_name(content.format)).as_bytes());
        digest.to_string()
    };
    let profiles = content.profiles.iter().map(|(name, text)| (profile_part(name), digest(text)));
    let mut digests: PartDigests = profiles.collect();
    digests.insert(ACTIVE.to_owned(), digest(&content.active.join("\n")));
    digests.insert(BASE.to_owned(), digest(&content.base));
    digests.extend(content.schema.iter().map(|schema| (SCHEMA.to_owned(), digest(schema))));
    digests
}

/// Returns the content after an apply. `applied` describes the sources of the previous apply.
pub(crate) fn merge(
    source: &ConfigContent,
    current: &ConfigContent,
    applied: &PartDigests,
) -> ConfigContent {
    let sent = digests(source);
    if sent == *applied {
        return current.clone();
    }
    if source.format != current.format {
        return source.clone();
    }
    let pick = |part: &str| if sent.get(part) == applied.get(part) { current } else { source };
    let profiles = source.profiles.keys().chain(current.profiles.keys()).filter_map(|name| {
        let text = pick(&profile_part(name)).profiles.get(name).or(source.profiles.get(name))?;
        Some((name.clone(), text.clone()))
    });
    ConfigContent {
        format: source.format,
        base: pick(BASE).base.clone(),
        profiles: profiles.collect(),
        active: pick(ACTIVE).active.clone(),
        schema: pick(SCHEMA).schema.clone(),
    }
}

/// Returns the parts of `current` that a command has changed and that `merged` replaces.
pub(crate) fn overwritten(
    merged: &ConfigContent,
    current: &ConfigContent,
    applied: &PartDigests,
) -> PartDigests {
    let (merged, mut parts) = (digests(merged), digests(current));
    parts.retain(|part, old| applied.get(part) != Some(old) && merged.get(part) != Some(old));
    parts
}

#[cfg(test)]
mod tests {
    use synod_spec::ConfigFormat;

    use super::*;

    /// Parses `BASE [prod=TEXT] [schema=TEXT] [active=NAME] [json=]`.
    fn content(text: &str) -> ConfigContent {
        let mut words = text.split(' ');
        let mut content = ConfigContent::new(ConfigFormat::Yaml, words.next().unwrap().to_owned());
        for (part, text) in words.map(|word| word.split_once('=').unwrap()) {
            match part {
                "active" => content.active.push(text.into()),
                "json" => content.format = ConfigFormat::Json,
                "schema" => content.schema = Some(text.into()),
                _ => drop(content.profiles.insert(part.into(), text.into())),
            }
        }
        content
    }

    #[test]
    fn only_changed_sources_replace_their_parts() {
        // The previous source, the current content, the new source, the result, the lost edits.
        for [applied, current, source, expected, lost] in [
            ["a", "a", "b", "b", ""],
            ["a", "set", "a", "set", ""],
            ["a", "set", "b", "b", "base"],
            ["a", "set", "set", "set", ""],
            ["a", "set", "a schema=s", "set schema=s", ""],
            ["a schema=s", "set schema=s", "a", "set", ""],
            ["a prod=p", "set prod=p", "a prod=q", "set prod=q", ""],
            ["a prod=p", "a prod=set", "b prod=p", "b prod=set", ""],
            ["a prod=p", "a prod=set", "a", "a", "profile prod"],
            ["a prod=p", "a prod=set", "a prod=p active=prod", "a prod=set active=prod", ""],
            ["a prod=p", "old", "a prod=p active=prod", "old prod=p active=prod", ""],
            ["a", "set", "a json=", "a json=", "base"],
            ["a json=", "old", "a json=", "old", ""],
        ] {
            let (applied, current) = (digests(&content(applied)), content(current));
            let merged = merge(&content(source), &current, &applied);
            assert_eq!(merged, content(expected), "{source}");
            let parts: String = overwritten(&merged, &current, &applied).into_keys().collect();
            assert_eq!(parts, lost, "{source}");
        }
    }
}
