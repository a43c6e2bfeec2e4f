//! Reads `service.volumes`, and checks that an exclusive volume has one writer.

use std::collections::BTreeMap;
use std::path::Path;

use synod_spec::{Kind, Mount, MountSource, Service, resolve_path};
use synod_toml::{NodeValue, TomlEntry, TomlNode};

use crate::name::{NAME_HELP, is_name};
use crate::reader::ManifestReader;
use crate::section::{ManifestSection, SectionKeys, open_map};

const MOUNT_KEYS: SectionKeys =
    SectionKeys::new(&["bind", "file", "read_only", "shared", "target", "tmpfs", "volume"]);

/// Reads a table of sources and targets, or a list of tables.
pub(super) fn read_mounts(
    reader: &ManifestReader<'_>,
    service: &ManifestSection<'_>,
    base: &Path,
) -> Vec<Mount> {
    let mut mounts = Vec::<Mount>::new();
    let Some(node) = service.get("volumes") else { return mounts };
    let mut add = |node: &TomlNode, mount: Option<Mount>| {
        let Some(mount) = mount else { return };
        if mounts.iter().any(|other| other.target == mount.target) {
            reader.report(node, format!("{:?} is mounted twice", mount.target));
        }
        if let MountSource::File(name) = &mount.source
            && service.get("files").and_then(|files| files.get(name)).is_none()
        {
            reader.report_help(
                node,
                format!("the service has no file {name:?}"),
                "add it to files, or write bind for a file on this machine",
            );
        }
        mounts.push(mount);
    };
    if let Some(items) = node.as_array() {
        items.iter().for_each(|item| add(item, read_table(reader, item, base)));
    } else {
        for entry in open_map(reader, node).unwrap_or_default() {
            add(&entry.node, reader.parsed(&entry.node, |text| parse_pair(&entry.key, text, base)));
        }
    }
    mounts
}

fn parse_pair(source: &str, text: &str, base: &Path) -> Result<Mount, String> {
    let (target, read_only) = match text.rsplit_once(':') {
        Some((target, "ro")) => (target, true),
        Some((target, "rw")) => (target, false),
        Some((_, mode)) => return Err(format!("the mode must be ro or rw, found {mode:?}")),
        None => (text, false),
    };
    let source = if source.starts_with(['.', '/']) {
        MountSource::Bind(resolve_path(base, source))
    } else {
        parse_volume(source, false)?
    };
    Ok(Mount { source, target: parse_target(target)?, read_only })
}

fn read_table(reader: &ManifestReader<'_>, node: &TomlNode, base: &Path) -> Option<Mount> {
    let section = ManifestSection::open(reader, node, &MOUNT_KEYS)?;
    let target = section.require("target", "the path in the container: target = \"/data\"");
    let target = target.and_then(|node| reader.parsed(node, parse_target));
    if let (Some(shared), None) = (section.get("shared"), section.get("volume")) {
        reader.report(shared, "applies only to a named volume");
    }
    let source = section.one_of(&["bind", "file", "tmpfs", "volume"]);
    let source = match source.map(|entry| (entry.key.as_str(), &entry.node)) {
        Some(("bind", node)) => MountSource::Bind(reader.path(node, base)?),
        Some(("file", node)) => MountSource::File(reader.string(node)?),
        Some(("tmpfs", node)) => match node.value {
            NodeValue::Boolean(true) => MountSource::Tmpfs { size: None },
            _ => MountSource::Tmpfs { size: Some(reader.size(node, 1)?) },
        },
        Some((_, node)) => {
            reader.parsed(node, |name| parse_volume(name, section.flag("shared")))?
        }
        None => MountSource::Anonymous,
    };
    Some(Mount { source, target: target?, read_only: section.flag("read_only") })
}

fn parse_volume(name: &str, shared: bool) -> Result<MountSource, String> {
    if !is_name(name) {
        return Err(format!(
            "{name:?} is not a volume name ({NAME_HELP}); a path starts with . or /"
        ));
    }
    Ok(MountSource::Volume { name: name.to_owned(), shared })
}

fn parse_target(text: &str) -> Result<String, String> {
    let target = parse_container_path(text)?;
    if target == "/" {
        return Err("cannot replace the container's root".to_owned());
    }
    Ok(target)
}

/// Normalizes an absolute path in a container.
pub(super) fn parse_container_path(text: &str) -> Result<String, String> {
    if !text.starts_with('/') {
        return Err(format!("must be an absolute path in the container, found {text:?}"));
    }
    Ok(resolve_path(Path::new("/"), text).to_string_lossy().into_owned())
}

/// Reports exclusive volumes with several writers. As with `data`, a task may prepare the volume of
/// a service.
pub(crate) fn check_exclusive_volumes(
    reader: &ManifestReader<'_>,
    entries: &[TomlEntry],
    services: &BTreeMap<String, Service>,
) {
    for entry in entries {
        let Some((service, node)) = services.get(&entry.key).zip(entry.node.get("volumes")) else {
            continue;
        };
        for volume in service.exclusive_volumes() {
            let is_second_writer = |other: &&Service| {
                other.name != service.name
                    && [other.kind, service.kind] == [Kind::Service; 2]
                    && writes_volume(other, volume)
            };
            let message = match services.values().find(is_second_writer) {
                Some(other) => format!("service {:?} also writes to volume {volume:?}", other.name),
                None if service.instances > 1 => {
                    format!("{} instances cannot share volume {volume:?}", service.instances)
                }
                None => continue,
            };
            let help = format!(
                "mount it read-only, or allow several writers: \
                 volumes = [{{ volume = \"{volume}\", target = \"...\", shared = true }}]"
            );
            reader.report_help(node, message, help);
        }
    }
}

pub(crate) fn writes_volume(service: &Service, volume: &str) -> bool {
    let mut mounts = service.mounts().iter().filter(|mount| !mount.read_only);
    mounts.any(|mount| matches!(&mount.source, MountSource::Volume { name, .. } if name == volume))
}
