//! Reads `service.resources`, the limits of an instance.

use synod_spec::Resources;
use synod_toml::{NodeValue, TomlNode};

use crate::defaults;
use crate::reader::ManifestReader;
use crate::section::{ManifestSection, SectionKeys};

const RESOURCES_KEYS: SectionKeys = SectionKeys::new(&["cpu", "memory", "pids"]);

pub(crate) fn read_resources(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<Resources> {
    let section = ManifestSection::open(reader, node, &RESOURCES_KEYS)?;
    Some(Resources {
        memory: section.get("memory").and_then(|node| reader.size(node, defaults::MEMORY_MIN)),
        cpu_millis: section.get("cpu").and_then(|node| read_cpu_millis(reader, node)),
        pids: section.integer("pids", defaults::PIDS_RANGE),
    })
}

fn read_cpu_millis(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<u32> {
    let cores = match node.value {
        NodeValue::Float | NodeValue::Integer(_) => reader.source_text(node).parse::<f64>().ok(),
        _ => None,
    };
    let Some(cores) = cores.filter(|cores| (0.001..=4096.0).contains(cores)) else {
        reader.report_help(node, "must be a number of cores from 0.001 to 4096", "write cpu = 1.5");
        return None;
    };
    Some((cores * 1000.0).round() as u32)
}
