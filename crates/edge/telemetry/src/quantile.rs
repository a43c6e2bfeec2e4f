//! Quantiles of histograms.

/// The value below which a share of the measurements lie, as far as buckets with these upper bounds tell. Within a
/// bucket they are taken to be spread evenly.
#[must_use]
pub fn quantile(fraction: f64, buckets: &[f64], bounds: &[f64]) -> Option<f64> {
    let total: f64 = buckets.iter().sum();
    let (mut below, mut lower) = (0.0, bounds.first().map_or(0.0, |first| first.min(0.0)));
    for (count, bound) in buckets.iter().zip(bounds) {
        if *count > 0.0 && below + count >= total * fraction {
            return Some(lower + (bound - lower) * (total * fraction - below) / count);
        }
        (below, lower) = (below + count, *bound);
    }
    (total > 0.0).then_some(lower)
}
