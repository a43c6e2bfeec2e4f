//! Catches members' panics, so that they are reported as violations instead of printed.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

thread_local! {
    static CATCHES: Cell<bool> = const { Cell::new(false) };
    static MESSAGE: RefCell<String> = const { RefCell::new(String::new()) };
}

pub(crate) struct CaughtPanic {
    /// The panic's message and location.
    pub(crate) message: String,
    payload: Box<dyn Any + Send>,
}

/// Runs `f` and catches its panic, which is not printed.
pub(crate) fn catch(f: impl FnOnce()) -> Result<(), CaughtPanic> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if CATCHES.get() {
                let payload = info.payload();
                let text = payload.downcast_ref::<String>().map(String::as_str);
                let text = text.or_else(|| payload.downcast_ref::<&str>().copied());
                let text = text.unwrap_or("no panic message");
                let location = info.location().map_or(String::new(), |location| {
                    let file = location.file().rsplit('/').take(3).collect::<Vec<_>>();
                    let file = file.into_iter().rev().collect::<Vec<_>>().join("/");
                    format!(" ({file}:{})", location.line())
                });
                MESSAGE.set(format!("{text}{location}"));
            } else {
                previous_hook(info);
            }
        }));
    });
    let was_catching = CATCHES.replace(true);
    let result = panic::catch_unwind(AssertUnwindSafe(f));
    CATCHES.set(was_catching);
    result.map_err(|payload| CaughtPanic { message: MESSAGE.take(), payload })
}

/// Resumes a panic that did not come from a member.
pub(crate) fn resume(caught: CaughtPanic) -> ! {
    eprintln!("the simulator itself panicked: {}", caught.message);
    panic::resume_unwind(caught.payload)
}
