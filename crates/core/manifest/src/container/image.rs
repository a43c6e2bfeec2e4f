//! Reads `service.image`, and a `service.build` that names a Dockerfile.

use std::collections::BTreeMap;
use std::path::Path;

use synod_spec::{
    Dockerfile, DockerfileBuild, Image, ImageSource, Kind, NodePull, Template, TemplateSegment,
    resolve_path,
};
use synod_toml::TomlNode;

use crate::command::read_env;
use crate::health::is_image_check;
use crate::outline::is_image_build;
use crate::reference::ServiceScope;
use crate::section::{ManifestSection, SectionKeys};

const DOCKERFILE_KEYS: SectionKeys =
    SectionKeys::new(&["args", "context", "dockerfile", "inline", "tag", "target"]);
const PULL_KEYS: SectionKeys = SectionKeys::new(&["by", "login"]);

pub(super) fn read_image(
    scope: ServiceScope<'_>,
    section: &ManifestSection<'_>,
    base: &Path,
) -> Option<Image> {
    let build = section.get("build").filter(|node| is_image_build(node));
    let source = match (section.get("image"), build) {
        (Some(image), Some(_)) => {
            let help = "to name the built image, write build.tag";
            scope.reader.report_help(image, "cannot be combined with a Dockerfile", help);
            return None;
        }
        (None, Some(build)) => ImageSource::Dockerfile(read_build(scope, build, base)?),
        (_, None) => section.parsed("image", |text| parse_source(text, base))?,
    };
    let nested = |table, key| section.get(table).and_then(|node| node.get(key));
    Some(Image {
        node_pull: section.get("pull").and_then(|node| read_pull(scope, node, &source)),
        source,
        platform: section.parsed("platform", parse_platform),
        inherits_health: scope.service.kind == Kind::Service
            && nested("health", "ready").is_none_or(is_image_check),
        inherits_stop_signal: nested("stop", "signal").is_none(),
        digest: None,
    })
}

/// Returns `None` for `by = "up"`, which is the default.
fn read_pull(scope: ServiceScope<'_>, node: &TomlNode, source: &ImageSource) -> Option<NodePull> {
    let reader = scope.reader;
    let section = ManifestSection::open(reader, node, &PULL_KEYS)?;
    let by = section.require("by", "write pull.by = \"node\"")?;
    reader.choice(by, &[("node", true), ("up", false)])?.then_some(())?;
    if !matches!(source, ImageSource::Reference(_)) {
        reader.report_help(by, "needs an image in a registry", "remove pull to upload the image");
    }
    let login = section.parsed("login", |text| match scope.resolve(text) {
        Ok(TemplateSegment::Secret { name, previous: false }) => Ok(name),
        _ => Err("must name a declared secret, such as \"secret.registry\"".to_owned()),
    });
    Some(NodePull { login })
}

fn parse_source(text: &str, base: &Path) -> Result<ImageSource, String> {
    match text.split_once(':') {
        Some(("archive" | "oci", "")) => Err("needs a path after the colon".to_owned()),
        Some(("archive", path)) => Ok(ImageSource::Archive(resolve_path(base, path))),
        Some(("oci", rest)) => {
            let (path, tag) = rest.split_once(':').unwrap_or((rest, ""));
            let tag = (!tag.is_empty()).then(|| tag.to_owned());
            Ok(ImageSource::Layout { path: resolve_path(base, path), tag })
        }
        _ => parse_reference(text).map(ImageSource::Reference),
    }
}

/// Catches paths and URLs. The pull checks the full syntax.
fn parse_reference(text: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._/:@[]".contains(&byte);
    if text.is_empty()
        || text.starts_with(['-', '.', '/'])
        || text.contains("//")
        || !text.bytes().all(is_allowed)
    {
        return Err(format!("{text:?} is not an image name, such as \"postgres:17\""));
    }
    Ok(text.to_owned())
}

fn parse_platform(text: &str) -> Result<String, String> {
    if text.split('/').any(str::is_empty) || text.split('/').count() > 3 {
        return Err(format!("{text:?} is not a platform, such as \"linux/amd64\""));
    }
    Ok(text.to_owned())
}

fn read_build(scope: ServiceScope<'_>, node: &TomlNode, base: &Path) -> Option<DockerfileBuild> {
    let reader = scope.reader;
    let section = ManifestSection::open(reader, node, &DOCKERFILE_KEYS)?;
    let context = section.get("context").and_then(|node| reader.path(node, base));
    let dockerfile = match section.one_of(&["dockerfile", "inline"]) {
        Some(entry) if entry.key == "inline" => Dockerfile::Inline(reader.string(&entry.node)?),
        Some(entry) => Dockerfile::Path(reader.path(&entry.node, base)?),
        None => Dockerfile::Path(context.as_ref()?.join("Dockerfile")),
    };
    let context = context.unwrap_or_else(|| match &dockerfile {
        Dockerfile::Inline(_) => base.to_owned(),
        Dockerfile::Path(path) => path.parent().unwrap_or(base).to_owned(),
    });
    Some(DockerfileBuild {
        context,
        dockerfile,
        target: section.get("target").and_then(|node| reader.string(node)),
        args: section.get("args").and_then(|node| read_args(scope, node)).unwrap_or_default(),
        tag: section.parsed("tag", parse_reference),
    })
}

fn read_args(scope: ServiceScope<'_>, node: &TomlNode) -> Option<BTreeMap<String, Template>> {
    let args = read_env(scope, node, &[])?;
    let mut segments = args.values().flat_map(|value| &value.segments);
    if let Some(other) = segments
        .find(|part| !matches!(part, TemplateSegment::Env { .. } | TemplateSegment::Literal(_)))
    {
        let help = "a build runs before the app: only ${vars.NAME} and ${env.NAME} can be used";
        scope.reader.report_help(node, format!("{other} cannot be used here"), help);
    }
    Some(args)
}
