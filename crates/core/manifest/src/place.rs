//! Reads `service.place` and `kind = "daemon"`.

use synod_spec::Placement;
use synod_toml::TomlNode;

use crate::reader::{ManifestReader, one_or_many};
use crate::section::{ManifestSection, SectionKeys};

const PLACE_KEYS: SectionKeys = SectionKeys::new(&["require", "spread"]);

/// Reads the placement from a service's table.
pub(crate) fn read_placement(reader: &ManifestReader<'_>, service: &TomlNode) -> Placement {
    let kind = service.get("kind").and_then(|node| reader.string(node));
    let mut placement =
        Placement { per_node: kind.as_deref() == Some("daemon"), ..Placement::default() };
    if let Some(node) = service.get("instances").filter(|_| placement.per_node) {
        let help = "remove instances; place.require selects the nodes";
        reader.report_help(node, "a daemon has one instance on each node", help);
    }
    let section =
        service.get("place").and_then(|node| ManifestSection::open(reader, node, &PLACE_KEYS));
    if let Some(section) = section {
        let conditions = section.get("require").map_or(&[][..], one_or_many).iter();
        placement.require = conditions.filter_map(|node| read_condition(reader, node)).collect();
        placement.spread = section.get("spread").and_then(|node| read_spread(reader, node));
    }
    placement
}

fn read_condition(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<String> {
    let text = reader.string(node)?;
    let is_valid = match text.split_once("!=").or_else(|| text.split_once('=')) {
        Some((name, value)) => is_label_word(name) && is_label_word(value),
        None => is_label_word(&text),
    };
    if !is_valid {
        let help = "write \"gpu\", \"zone=a\" or \"zone!=a\"";
        reader.report_help(node, format!("{text:?} is not a condition on a label"), help);
    }
    is_valid.then_some(text)
}

fn read_spread(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<String> {
    let label = reader.string(node)?;
    if !is_label_word(&label) {
        let help = "name a label of the nodes: spread = \"rack\"";
        reader.report_help(node, format!("{label:?} is not the name of a label"), help);
    }
    (label != Placement::DEFAULT_SPREAD).then_some(label)
}

fn is_label_word(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_graphic() && !"=!,".contains(c))
}
