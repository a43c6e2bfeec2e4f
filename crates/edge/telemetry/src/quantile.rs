//! Quantiles of histograms.

/// Estimates the quantile `fraction` of a histogram with these bucket counts and upper bounds.
/// Interpolates linearly within a bucket.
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
