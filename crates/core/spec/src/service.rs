//! Properties derived from a service: its directories, update order and commands.

mod container;

use std::path::PathBuf;

use synod_shell::{SimpleCommand, unwrap_commands};

use crate::{
    Kind, MountSource, Protocol, RestartWhen, Service, Template, TemplateSegment, UpdateOrder,
};

impl Service {
    /// Returns whether any node can run the service: it has an image or an artifact, and mounts no
    /// path of the host. An external service depends on no node either.
    #[must_use]
    pub fn is_portable(&self) -> bool {
        let mut sources = self.mounts().iter().map(|mount| &mount.source);
        (self.image().is_some() || self.artifact.is_some() || self.external.is_some())
            && !sources.any(|source| matches!(source, MountSource::Bind(_)))
    }

    /// Returns whether an instance depends on a data directory or a volume on its node. A task's
    /// anonymous volume does not count: tasks often use a database's image only for its client.
    #[must_use]
    pub fn has_local_data(&self) -> bool {
        let mut sources = self.mounts().iter().map(|mount| &mount.source);
        self.data.is_some()
            || sources.any(|source| match source {
                MountSource::Anonymous => self.kind != Kind::Task,
                MountSource::Volume { .. } => true,
                _ => false,
            })
    }

    /// Returns whether the service may have an instance in `slot`. A daemon may use any slot.
    #[must_use]
    pub fn has_slot(&self, slot: u32) -> bool {
        self.place.per_node || slot < self.instances
    }

    /// Returns the reason why only the manifest's `instances` can set the number of instances.
    #[must_use]
    pub fn scaling_obstacle(&self) -> Option<&'static str> {
        let obstacles = [
            (self.external.is_some(), "Synod does not run its instances"),
            (self.kind == Kind::Task, "it is a task"),
            (self.place.per_node, "a daemon has one instance on each node"),
            (self.singleton, "it is a singleton"),
            (self.data.is_some() || self.owns_volume(), "each instance has its own data"),
            (self.fixed_host_ports().next().is_some(), "its instances cannot share a fixed port"),
        ];
        obstacles.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
    }

    /// Returns the data directories of all instances.
    pub fn directories(&self) -> impl Iterator<Item = PathBuf> + '_ {
        let count = if self.data.is_some() { self.instances } else { 0 };
        (0..count).filter_map(|slot| self.data_dir(slot))
    }

    /// Returns the absolute data directory of the instance in `slot`.
    #[must_use]
    pub fn data_dir(&self, slot: u32) -> Option<PathBuf> {
        let text = |part: &TemplateSegment| match part {
            TemplateSegment::Literal(text) => text.clone(),
            _ => slot.to_string(),
        };
        let path: String = self.data.as_ref()?.segments.iter().map(text).collect();
        Some(PathBuf::from(path))
    }

    /// Returns a numbered data directory of `slot`. Number 0 is the manifest's directory. Each
    /// rebuild of a read model creates a sibling with the suffix `.<number>`.
    #[must_use]
    pub fn numbered_data_dir(&self, slot: u32, number: u32) -> Option<PathBuf> {
        let base_dir = self.data_dir(slot)?;
        if number == 0 {
            return Some(base_dir);
        }
        let mut path = base_dir.into_os_string();
        path.push(format!(".{number}"));
        Some(path.into())
    }

    /// Returns whether an instance must exit before its replacement starts.
    #[must_use]
    pub fn stops_first(&self) -> bool {
        let order = self.update_order.unwrap_or_else(|| self.default_update_order());
        // The volumes that an image declares are added after the manifest's order is validated.
        order == UpdateOrder::StopFirst || self.owns_volume()
    }

    /// Returns whether a successful exit leaves the service done, instead of restarting it.
    #[must_use]
    pub fn can_finish(&self) -> bool {
        self.kind == Kind::Task || self.restart.when != RestartWhen::Always
    }

    /// Returns the update order to use if the manifest sets none.
    #[must_use]
    pub fn default_update_order(&self) -> UpdateOrder {
        let is_balanced = self.fixed_host_ports().next().is_none()
            && self
                .ports
                .iter()
                .all(|port| matches!(port.protocol, Protocol::Grpc | Protocol::Http));
        // A sole instance may not expect a second writer of its kind, even on a shared volume.
        let is_sole_writer = self.instances <= 1
            && self.writable_mounts().any(|source| matches!(source, MountSource::Volume { .. }));
        let has_state = self.data.is_some() || self.owns_volume() || is_sole_writer;
        let only_serves_requests =
            self.kind == Kind::Service && !self.ports.is_empty() && is_balanced;
        if only_serves_requests && !has_state && !self.singleton {
            UpdateOrder::StartFirst
        } else {
            UpdateOrder::StopFirst
        }
    }

    /// Returns the commands that the service runs, in order, for static analysis. Each `${...}`
    /// reference is replaced with the placeholder `x`.
    #[must_use]
    pub fn commands(&self) -> Vec<SimpleCommand> {
        unwrap_commands(self.run_words())
    }

    /// Returns the words of `run`, with the placeholder `x` for each `${...}` reference.
    #[must_use]
    pub fn run_words(&self) -> Vec<String> {
        self.run.iter().map(mask_references).collect()
    }
}

fn mask_references(word: &Template) -> String {
    let part = |part: &TemplateSegment| match part {
        TemplateSegment::Literal(text) => text.clone(),
        _ => "x".to_owned(),
    };
    word.segments.iter().map(part).collect()
}
