//! Helpers for text that users write or read: durations, sizes, truncation and spelling suggestions.

mod confusable;
mod duration;
mod size;
mod suggestion;
mod truncate;

pub use confusable::ConfusableChar;
pub use duration::{format_duration, parse_duration};
pub use size::{format_size, parse_size};
pub use suggestion::did_you_mean;
pub use truncate::truncate;
