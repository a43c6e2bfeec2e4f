//! Lets another front add to `/metrics`.

use std::fmt;
use std::sync::{Arc, OnceLock};

use synod_serve::MetricsPage;

type MetricsWriter = Box<dyn Fn(&mut MetricsPage) + Send + Sync>;

/// The metrics of another front, which may start after this one. Clones share the writer.
#[derive(Clone, Default)]
pub struct ExtraMetrics(Arc<OnceLock<MetricsWriter>>);

impl ExtraMetrics {
    /// Sets the function that adds the metrics to the page. Only the first call has an effect.
    pub fn set(&self, write: impl Fn(&mut MetricsPage) + Send + Sync + 'static) {
        self.0.get_or_init(|| Box::new(write));
    }

    pub(crate) fn write(&self, page: &mut MetricsPage) {
        if let Some(write) = self.0.get() {
            write(page);
        }
    }
}

impl fmt::Debug for ExtraMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExtraMetrics").finish_non_exhaustive()
    }
}
