//! Reads `[external.<name>]`, a service whose instances register in the Consul catalog.

use std::collections::BTreeMap;
use std::path::Path;

use synod_spec::{
    ExternalSource, Health, Kind, NetworkMode, Placement, Port, Reload, Resources, RestartWhen,
    Service,
};
use synod_toml::{NodeValue, TomlEntry, TomlNode};

use crate::defaults;
use crate::listing::parse_name;
use crate::name::check_name;
use crate::outline::{Isolation, ManifestOutline, OutlineService};
use crate::port::{OutlinePort, protocol_name, read_protocol};
use crate::reader::ManifestReader;
use crate::resilience::read_resilience;
use crate::section::{ManifestSection, SectionKeys};
use crate::service::check_resilience_applies;

const EXTERNAL_KEYS: SectionKeys =
    SectionKeys::new(&["balance", "breaker", "consul", "deadline", "proto", "retry", "tag"]);

/// Reads an external service. Adds it to `outline` even if it is invalid, so that its uses cause no
/// further errors.
pub(crate) fn read_external<'a>(
    reader: &ManifestReader<'_>,
    outline: &mut ManifestOutline<'a>,
    entry: &'a TomlEntry,
    base: &Path,
) -> Option<Service> {
    let (name, node) = (entry.key.as_str(), &entry.node);
    check_name(reader, entry, "service");
    if outline.services.contains_key(name) {
        reader.report_key(entry, format!("[service.{name}] has the same name; rename one of them"));
        return None;
    }
    let protocol =
        node.get("proto").and_then(|node| read_protocol(reader, node)).unwrap_or_default();
    let port = Port {
        name: protocol_name(protocol).to_owned(),
        number: None,
        protocol,
        publish: Vec::new(),
    };
    let declared = outline.services.entry(name).or_insert(OutlineService {
        name,
        kind: Kind::Service,
        isolation: Isolation::Process,
        network: NetworkMode::Host,
        restart_when: RestartWhen::Always,
        has_files: false,
        ports: vec![OutlinePort { port: port.clone(), node }],
    });
    check_resilience_applies(reader, declared, node);
    let section = ManifestSection::open(reader, node, &EXTERNAL_KEYS)?;
    let (tag, resilience) = (section.parsed("tag", parse_name), read_resilience(reader, &section));
    let help = format!("name the service in the catalog: consul = {name:?}");
    let consul = reader.parsed(section.require("consul", &help)?, parse_name)?;
    Some(Service {
        name: name.to_owned(),
        external: Some(ExternalSource { consul, tag }),
        consul: None,
        ports: vec![port],
        resilience,
        instances: 0,
        kind: Kind::Service,
        run: Vec::new(),
        dir: base.to_owned(),
        data: None,
        build: None,
        needs: Vec::new(),
        env: BTreeMap::new(),
        env_files: Vec::new(),
        files: BTreeMap::new(),
        reload: Reload::Roll,
        user: None,
        watch: Vec::new(),
        close_stdin: false,
        merge_otel_env: false,
        health: Health { ready: None, live: None, start: None },
        restart: defaults::restart(Kind::Service),
        stop: defaults::stop(),
        update_order: None,
        update_parallel: None,
        rollout: None,
        autoscale: None,
        schedule: None,
        singleton: false,
        container: None,
        artifact: None,
        resources: Resources::default(),
        place: Placement::default(),
    })
}

/// Removes each service that `profile` declares as external, and the reverse.
pub(crate) fn remove_replaced_services(tables: &mut [TomlEntry], profile: &TomlNode) {
    for table in tables {
        let replacements = match table.key.as_str() {
            "external" => profile.get("service"),
            "service" => profile.get("external"),
            _ => None,
        };
        if let (Some(replacements), NodeValue::Table(entries)) =
            (replacements, &mut table.node.value)
        {
            entries.retain(|entry| replacements.get(&entry.key).is_none());
        }
    }
}
