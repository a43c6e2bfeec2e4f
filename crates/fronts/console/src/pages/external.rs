//! The table of instances that registered through Consul's API.

use synod_registry::{ExternalRegistration, RegistryFilter};

use crate::console::Console;
use crate::display::StatusLabel;
use crate::error::PageError;

const ROWS_MAX: usize = 200;

#[derive(Default)]
pub(super) struct ExternalTable {
    /// Unhealthy instances come first.
    pub(super) rows: Vec<(StatusLabel, ExternalRegistration)>,
    pub(super) omitted: usize,
}

impl ExternalTable {
    pub(super) async fn read(console: &Console, filter: RegistryFilter) -> Result<Self, PageError> {
        let Some(catalog) = &console.deps.catalog else { return Ok(Self::default()) };
        let listed = catalog.external_registrations(&filter).await?.into_iter();
        let mut rows: Vec<_> = listed.map(|it| (StatusLabel::new(&it.health), it)).collect();
        rows.sort_by_key(|(badge, _)| badge.rank());
        let omitted = rows.len().saturating_sub(ROWS_MAX);
        rows.truncate(ROWS_MAX);
        Ok(Self { rows, omitted })
    }
}
