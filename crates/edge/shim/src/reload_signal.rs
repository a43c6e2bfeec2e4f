//! Chooses the process that gets a reload signal.
//!
//! Unlike the stop signal, this one must not end any process. So it goes only to the topmost
//! processes that handle it. That skips wrappers such as `sh -c`, and leaves workers to their
//! master. A shell gets it only if no program below it does, because bash also installs handlers
//! just to clean up before it exits.

use std::io;

use synod_sys::process::{self, Descendant, Process};
use synod_sys::signal::Signal;

use crate::stop_signal::is_shell;

/// Sends the signal `name`, such as `HUP`, to the program that `main` is or wraps. Blocks.
///
/// # Errors
/// Fails if no process handles the signal, or if it cannot be sent.
pub fn send_reload_signal(main: Process, name: &str) -> io::Result<()> {
    let signal = Signal::parse(name)
        .ok_or_else(|| io::Error::other(format!("unknown signal {name}; correct `reload`")))?;
    let has_handler = |pid| process::has_handler(pid, signal);
    let mut is_sent = false;
    for target in targets(main, &process::descendants(main.pid), &has_handler, &is_shell) {
        is_sent |= target.signal(signal)?;
    }
    if is_sent {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "none of its processes has a handler for SIG{name}; install one before the service \
         is ready (see `health.ready`), or set reload = \"roll\""
    )))
}

fn targets(
    root: Process,
    descendants: &[Descendant],
    has_handler: &dyn Fn(u32) -> bool,
    is_shell: &dyn Fn(u32) -> bool,
) -> Vec<Process> {
    if has_handler(root.pid) && !is_shell(root.pid) {
        return vec![root];
    }
    let children = descendants.iter().filter(|child| child.parent == root.pid);
    let below: Vec<Process> = children
        .flat_map(|child| targets(child.process, descendants, has_handler, is_shell))
        .collect();
    if below.is_empty() && has_handler(root.pid) { vec![root] } else { below }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Process 1 has the children 2 and 3, and 2 has the child 4.
    #[track_caller]
    fn check(shells: &[u32], handlers: &[u32], expected: &[u32]) {
        let process = |pid| Process { pid, start: 7 };
        let tree = [(2, 1), (3, 1), (4, 2)].map(|(pid, parent)| Descendant {
            process: process(pid),
            parent,
            group: 1,
        });
        let found = targets(process(1), &tree, &|pid| handlers.contains(&pid), &|pid| {
            shells.contains(&pid)
        });
        assert_eq!(found.iter().map(|process| process.pid).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn signals_topmost_handler() {
        // nginx and its workers.
        check(&[], &[1, 2, 3, 4], &[1]);
        // sh -c "gunicorn | tee", and the same in bash with an EXIT trap.
        check(&[1], &[2, 4], &[2]);
        check(&[1], &[1, 2, 4], &[2]);
        // A script with a trap, alone and below another shell.
        check(&[1], &[1], &[1]);
        check(&[1, 2], &[1, 2], &[2]);
        // The signal would kill any of these.
        check(&[1], &[], &[]);
    }
}
