//! Renders the keys of containers, artifacts and limits. Unused keys are omitted.

use std::fmt::{self, Write as _};
use std::path::Path;

use synod_spec::{
    Container, Dockerfile, DockerfileBuild, Image, ImageSource, Mount, MountSource, NetworkMode,
    Resources,
};
use synod_text::format_size;

use super::{array, format_key, inline_table, quote, quote_literal, quote_template, relative};

pub(super) fn write_resources(out: &mut String, resources: Resources) -> fmt::Result {
    let Resources { memory, cpu_millis, pids } = resources;
    write_keys(
        out,
        &[
            ("resources.memory", memory.map(quote_size)),
            ("resources.cpu", cpu_millis.map(|millis| (f64::from(millis) / 1000.0).to_string())),
            ("resources.pids", pids.map(|count| count.to_string())),
        ],
    )
}

pub(super) fn write_container(out: &mut String, container: &Container, base: &Path) -> fmt::Result {
    match &container.image {
        Some(image) => write_image(out, image, base)?,
        None => writeln!(out, "isolate = \"sandbox\"")?,
    }
    let network = match container.network {
        NetworkMode::Host => "host",
        NetworkMode::None => "none",
        NetworkMode::Private => "private",
    };
    let list =
        |names: &[String]| (!names.is_empty()).then(|| array(names.iter().map(|name| quote(name))));
    let entrypoint = container.entrypoint.as_ref();
    let mounts = container.mounts.iter().map(|mount| format_mount(mount, base));
    write_keys(
        out,
        &[
            ("entrypoint", entrypoint.map(|words| array(words.iter().map(quote_template)))),
            ("workdir", container.workdir.as_deref().map(quote_literal)),
            ("volumes", (!container.mounts.is_empty()).then(|| array(mounts))),
            ("network", Some(quote(network))),
            ("hostname", container.hostname.as_deref().map(quote)),
            ("aliases", list(&container.aliases)),
            ("cap_add", list(&container.cap_add)),
            ("cap_drop", list(&container.cap_drop)),
            ("read_only", container.read_only.then(|| true.to_string())),
            ("init", container.without_init.then(|| false.to_string())),
            ("discovery_env", container.without_discovery_env.then(|| false.to_string())),
            ("shm_size", container.shm_size.map(quote_size)),
        ],
    )?;
    for (name, address) in &container.hosts {
        writeln!(out, "hosts.{} = {}", format_key(name), quote(address))?;
    }
    for (name, (soft, hard)) in &container.ulimits {
        writeln!(out, "ulimits.{name} = [{soft}, {hard}]")?;
    }
    Ok(())
}

fn write_image(out: &mut String, image: &Image, base: &Path) -> fmt::Result {
    let mut source = image.source.clone();
    if let ImageSource::Archive(path) | ImageSource::Layout { path, .. } = &mut source {
        *path = relative(path, base).into();
    }
    match &source {
        ImageSource::Dockerfile(build) => write_build(out, build, base)?,
        _ => writeln!(out, "image = {}", quote_literal(&source.to_string()))?,
    }
    if let Some(pull) = &image.node_pull {
        let login = pull.login.as_ref().map(|name| quote_literal(&format!("secret.{name}")));
        write_keys(out, &[("pull.by", Some(quote_literal("node"))), ("pull.login", login)])?;
    }
    write_keys(out, &[("platform", image.platform.as_deref().map(quote_literal))])
}

fn write_build(out: &mut String, build: &DockerfileBuild, base: &Path) -> fmt::Result {
    let (key, dockerfile) = match &build.dockerfile {
        Dockerfile::Inline(text) => ("build.inline", text.clone()),
        Dockerfile::Path(path) => ("build.dockerfile", relative(path, base)),
    };
    write_keys(
        out,
        &[
            (key, Some(quote_literal(&dockerfile))),
            ("build.context", Some(quote_literal(&relative(&build.context, base)))),
            ("build.target", build.target.as_deref().map(quote_literal)),
            ("build.tag", build.tag.as_deref().map(quote_literal)),
        ],
    )?;
    for (name, value) in &build.args {
        writeln!(out, "build.args.{} = {}", format_key(name), quote_template(value))?;
    }
    Ok(())
}

fn format_mount(mount: &Mount, base: &Path) -> String {
    let source = match &mount.source {
        MountSource::Anonymous => None,
        MountSource::Bind(path) => Some(format!("bind = {}", quote_literal(&relative(path, base)))),
        MountSource::File(name) => Some(format!("file = {}", quote_literal(name))),
        MountSource::Tmpfs { size: None } => Some("tmpfs = true".to_owned()),
        MountSource::Tmpfs { size: Some(size) } => Some(format!("tmpfs = {}", quote_size(*size))),
        MountSource::Volume { name, shared } => {
            Some(format!("volume = \"{name}\", shared = {shared}"))
        }
    };
    let target = format!("target = {}", quote_literal(&mount.target));
    let read_only = mount.read_only.then(|| "read_only = true".to_owned());
    inline_table(source.into_iter().chain([target]).chain(read_only))
}

fn write_keys(out: &mut String, keys: &[(&str, Option<String>)]) -> fmt::Result {
    for (key, value) in keys {
        if let Some(value) = value {
            writeln!(out, "{key} = {value}")?;
        }
    }
    Ok(())
}

fn quote_size(bytes: u64) -> String {
    quote(&format_size(bytes))
}
