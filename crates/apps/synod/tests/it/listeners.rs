//! Tests event delivery while services, the daemon and members are killed.
//!
//! `cargo xtask torture-events` sets `SYNOD_TORTURE_EVENTS` to the duration of the random-kill
//! test, in seconds. Without it, that test is skipped.

mod shop;

use std::env;
use std::time::{Duration, Instant};

use crate::home::kill;
use crate::skipped::skipped;
use shop::OrderShop;

#[test]
fn delivers_in_order_across_crashes() {
    let mut shop = OrderShop::new(&["mail"], &[]);
    for order_index in 0..300 {
        match order_index {
            50 | 200 => shop.kill(&["listener.py", "mail"]),
            // The gateway restarts the daemon.
            100 => kill(shop.home.daemon_pid(), "KILL"),
            _ => {}
        }
        shop.place_order();
    }
    shop.check();
    shop.check_rebuilt("mail");
}

#[test]
fn every_order_survives_kills_at_random() {
    let Some(seconds) = env::var("SYNOD_TORTURE_EVENTS").ok() else {
        return skipped("SYNOD_TORTURE_EVENTS is not set; see `cargo xtask torture-events`");
    };
    let deadline = Instant::now() + Duration::from_secs(seconds.parse().expect("seconds"));
    let seed = env::var("SYNOD_TORTURE_SEED").ok().and_then(|seed| seed.parse().ok());
    let mut rng = XorShiftRng(seed.unwrap_or_else(|| u64::from(std::process::id())));
    println!("SYNOD_TORTURE_SEED={}", rng.0);
    let mut shop = OrderShop::new(&["mail", "stats"], &["--members", "3"]);
    let mut killed = 0;
    while Instant::now() < deadline {
        for _ in 0..rng.below(200) {
            shop.place_order();
        }
        match rng.below(7) {
            0 | 1 => shop.kill(&["listener.py", "mail"]),
            2 => shop.kill(&["listener.py", "stats"]),
            3 => shop.kill(&["daemon", "run"]),
            member => shop.kill(&["server", "--name", &format!("n{}", member - 3)]),
        }
        killed += 1;
    }
    shop.check();
    shop.check_rebuilt("mail");
    println!("{} orders, {killed} kills", shop.order_count);
}

/// A seeded generator, so that a run can be repeated.
struct XorShiftRng(u64);

impl XorShiftRng {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % bound
    }
}
