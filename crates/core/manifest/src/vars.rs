//! Reads `[vars]`, whose values are substituted during parsing.

use std::collections::BTreeMap;

use synod_text::did_you_mean;
use synod_toml::{NodeValue, TomlNode};

use crate::name::is_var_name;
use crate::reader::{ManifestReader, labeled_list};
use crate::section::open_map;

/// Reads the variables and applies `overrides`.
pub(crate) fn read_vars(
    reader: &ManifestReader<'_>,
    node: Option<&TomlNode>,
    overrides: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let mut vars = BTreeMap::new();
    for entry in node.and_then(|node| open_map(reader, node)).unwrap_or_default() {
        if !is_var_name(&entry.key) {
            let message = format!("{:?} is not a variable name", entry.key);
            let help = Some("letters, digits, hyphens and underscores".to_owned());
            reader.report_at(&entry.key_span, &entry.node.path, message, help);
        }
        // Define an invalid variable anyway, so that its uses cause no further errors.
        vars.insert(entry.key.clone(), read_var(reader, &entry.node).unwrap_or_default());
    }
    for (name, value) in overrides {
        if !vars.contains_key(name) {
            let suggestion = did_you_mean(name, vars.keys().map(String::as_str));
            let message = format!("there is no variable {name:?} to set{suggestion}");
            reader.report_at(
                &(0..0),
                "vars",
                message,
                Some(labeled_list("[vars] has", vars.keys())),
            );
        } else if value.contains('\0') {
            let message = format!("the value given for {name:?} contains a NUL character");
            reader.report_at(&(0..0), "vars", message, None);
        } else {
            vars.insert(name.clone(), value.clone());
        }
    }
    vars
}

/// Reads a variable's value, which must not contain references.
fn read_var(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<String> {
    if let NodeValue::String(text) = &node.value
        && text.contains("${")
    {
        let help = "the value of a variable is plain text; write the reference where it is used";
        reader.report_help(node, "a variable cannot contain a reference", help);
        return None;
    }
    if let NodeValue::String(text) = &node.value
        && text.contains('\0')
    {
        reader.report(node, "must not contain a NUL character");
        return None;
    }
    read_scalar(reader, node)
}

/// Reads a string, an integer or a boolean as text, without substitution.
pub(crate) fn read_scalar(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<String> {
    match &node.value {
        NodeValue::Boolean(boolean) => Some(boolean.to_string()),
        NodeValue::Integer(integer) => Some(integer.to_string()),
        NodeValue::String(text) => Some(text.clone()),
        _ => {
            let found = node.kind();
            reader
                .report(node, format!("must be a string, an integer or a boolean, found {found}"));
            None
        }
    }
}
