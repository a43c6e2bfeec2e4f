//! Compares the architecture of a service's program with those of the nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Read;

use synod_api::NodeSummary;
use synod_images::ImageStore;
use synod_oci::Platform;
use synod_spec::Service;

/// The architecture and the labels of each node that has reported.
pub(super) struct NodeArchitectures(Vec<(String, BTreeMap<String, String>)>);

impl NodeArchitectures {
    pub(super) fn new(nodes: Vec<NodeSummary>) -> Self {
        Self(
            nodes
                .into_iter()
                .filter_map(|node| Some((node.architecture?, node.record.labels)))
                .collect(),
        )
    }

    /// Returns the architectures of the nodes that meet `place.require`, or else of all nodes.
    fn candidates(&self, service: &Service) -> BTreeSet<&str> {
        let is_met = |labels| service.place.unmet_condition(labels).is_none();
        let has_match = self.0.iter().any(|(_, labels)| is_met(labels));
        let nodes = self.0.iter().filter(|(_, labels)| !has_match || is_met(labels));
        nodes.map(|(architecture, _)| architecture.as_str()).collect()
    }

    /// Takes the first candidate by name, so that the choice does not depend on the caller.
    pub(super) fn choose_platform(&self, service: &mut Service) {
        let platform = self.candidates(service).first().map(|first| format!("linux/{first}"));
        if let Some(image) = service.image_mut().filter(|image| image.platform.is_none()) {
            image.platform = platform;
        }
    }

    /// Restricts the service to the nodes that can run its program. Fails if there are none.
    pub(super) fn constrain(
        &self,
        service: &mut Service,
        store: &ImageStore,
    ) -> Result<(), String> {
        let Some((program, platform)) = find_platform(service, store) else { return Ok(()) };
        let candidates = self.candidates(service);
        let architecture = match platform.strip_prefix("linux/") {
            Some("386") if !candidates.contains("386") => Some("amd64"),
            architecture => architecture,
        };
        if architecture.is_some_and(|it| candidates.is_empty() || candidates.contains(it)) {
            service.place.architecture = architecture.map(str::to_owned);
            return Ok(());
        }
        Err(format!(
            "service.{}: {program} is built for {platform}, but its nodes run linux/{}; build it \
             for that platform",
            service.name,
            Vec::from_iter(candidates).join(" or linux/"),
        ))
    }
}

/// Returns the name and the platform of the image, or of the first binary of the artifact in `run`.
fn find_platform(service: &Service, store: &ImageStore) -> Option<(String, String)> {
    let digest = service.digests().next()?.parse().ok()?;
    if let Some(image) = service.image() {
        // Parsing normalizes names such as `aarch64`.
        let declared = store.image(&digest).ok()?.config.platform.to_string();
        let Platform { os, architecture, .. } = declared.parse().ok()?;
        return Some((format!("image {}", image.source), format!("{os}/{architecture}")));
    }
    let directory = &service.artifact.as_ref()?.path;
    let programs = service.commands().into_iter().filter_map(|it| it.words.into_iter().next());
    programs.filter(|program| !program.starts_with('/')).find_map(|program| {
        let mut header = [0; 20];
        let path = Some(directory.join(&program)).filter(|path| path.is_file())?;
        File::open(path).ok()?.read_exact(&mut header).ok()?;
        Some((program, binary_platform(&header)?.to_owned()))
    })
}

/// Recognizes ELF, Mach-O and PE files.
fn binary_platform(header: &[u8; 20]) -> Option<&'static str> {
    Some(match header {
        [0x7f, b'E', b'L', b'F', .., first, second] => match [first, second] {
            [3, 0] => "linux/386",
            [21, 0] => "linux/ppc64le",
            [40, 0] => "linux/arm",
            [62, 0] => "linux/amd64",
            [183, 0] => "linux/arm64",
            [243, 0] => "linux/riscv64",
            [2, 1] => "linux/loong64",
            [0, 22] => "linux/s390x",
            _ => return None,
        },
        [0xce | 0xcf, 0xfa, 0xed, 0xfe, ..] | [0xca, 0xfe, 0xba, 0xbe, ..] => "macOS",
        [b'M', b'Z', _, 0, ..] => "Windows",
        _ => return None,
    })
}
