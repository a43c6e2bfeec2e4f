//! Sagas among services that fail, as their drivers do.

mod cases;
mod driver;
mod faults;
