//! Listeners that face the internet.

mod intercept;

pub(crate) use intercept::intercept;
