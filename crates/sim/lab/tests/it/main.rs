//! Integration tests of the lab.

mod catalogue;
mod controls;
mod seeds;
