//! Runs one input, and detects panics, hangs and excessive allocation.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::panic::{self, AssertUnwindSafe};
use std::process;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use crate::HEAP;
use crate::target::FuzzTarget;

/// Far longer than any input needs, on any machine.
const HANG_TIMEOUT: Duration = Duration::from_secs(20);

/// The message of the current input's first panic, on any thread.
static PANIC: Mutex<Option<String>> = Mutex::new(None);

/// Installs a panic hook that saves the message for [`try_input`] instead of printing it.
pub(crate) fn capture_panics() {
    panic::set_hook(Box::new(|info| {
        let mut message = PANIC.lock().unwrap_or_else(PoisonError::into_inner);
        message.get_or_insert_with(|| info.to_string().replace('\n', " "));
    }));
}

/// Runs the target on `bytes`. Fails if it panics or exceeds its memory limit.
pub(crate) fn try_input(target: &FuzzTarget, bytes: &[u8]) -> Result<(), String> {
    let baseline = HEAP.reset_peak();
    let result = panic::catch_unwind(AssertUnwindSafe(|| (target.run)(bytes)));
    let allocated = HEAP.peak().saturating_sub(baseline);
    let panic_message = PANIC.lock().unwrap_or_else(PoisonError::into_inner).take();
    if result.is_err() || panic_message.is_some() {
        return Err(panic_message.unwrap_or_else(|| "the target panicked".into()));
    }
    let heap_limit = target.heap_base + target.heap_per_byte * bytes.len();
    if allocated > heap_limit {
        return Err(format!("allocated {allocated} bytes for {} bytes of input", bytes.len()));
    }
    Ok(())
}

/// Exits the process if a decoder hangs. Also writes the current round to `round_file` (`--trail`),
/// because allocation failures and stack overflows cannot be caught.
pub(crate) struct FuzzWatchdog {
    seed: u64,
    round: Arc<Mutex<Option<FuzzRound>>>,
    round_file: Option<File>,
}

struct FuzzRound {
    target: &'static str,
    number: u64,
    started_at: Instant,
}

impl FuzzWatchdog {
    pub(crate) fn start(seed: u64, round_file: Option<File>) -> Self {
        let round = Arc::new(Mutex::new(None));
        let watched = Arc::clone(&round);
        thread::spawn(move || {
            loop {
                thread::sleep(HANG_TIMEOUT / 4);
                let round = watched.lock().unwrap_or_else(PoisonError::into_inner);
                if let Some(FuzzRound { target, number, started_at }) = &*round
                    && started_at.elapsed() > HANG_TIMEOUT
                {
                    println!("{target:<12} FAILED: timed out");
                    println!("  again: cargo xtask fuzz {target} --seed {seed} --round {number}");
                    process::exit(1);
                }
            }
        });
        Self { seed, round, round_file }
    }

    /// Records that `target` is about to run round `number`.
    pub(crate) fn start_round(&self, target: &'static str, number: u64) {
        if let Some(round_file) = &self.round_file {
            let args = format!("{target} --seed {} --round {number:<20}", self.seed);
            round_file.write_all_at(args.as_bytes(), 0).expect("write trail file");
        }
        self.set(Some(FuzzRound { target, number, started_at: Instant::now() }));
    }

    pub(crate) fn disarm(&self) {
        self.set(None);
    }

    fn set(&self, round: Option<FuzzRound>) {
        *self.round.lock().unwrap_or_else(PoisonError::into_inner) = round;
    }
}
