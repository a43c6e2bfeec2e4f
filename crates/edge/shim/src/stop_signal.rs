//! Chooses which processes get the stop signal, so that each gets it only once.
//!
//! A second signal does harm. Node's `once` handlers are gone by then, so the default action kills
//! the program with requests in flight, and other programs take it to mean "exit now". So the shim
//! signals the tree from the main process down, and stops at any process that forwards the signal
//! itself. Shells and programs without a handler do not forward it, so their children are signalled
//! too. A program with a handler is trusted to stop its children: npm forwards the signal, and a
//! master process stops its workers in its own order. Orphans are signalled once their parent has
//! exited.
//!
//! A child that a process starts after being signalled is part of its shutdown, such as a dump in a
//! shell's `trap`. It is signalled only in the final stage.

use std::collections::BTreeSet;

use synod_sys::process::{self, Descendant, Process};
use synod_sys::signal::Signal;

/// Programs that may handle a signal without forwarding it.
const SHELLS: [&str; 9] = ["ash", "bash", "busybox", "dash", "fish", "ksh", "mksh", "sh", "zsh"];

/// The progress of stopping an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StopStage {
    MainRunning,
    /// The main process exited normally, and may have signalled its group.
    MainExited,
    /// No parent is left to signal the remaining processes.
    Orphaned,
    /// The kill is near, so signal every process that the shim has not signalled yet.
    Final,
}

/// Returns the processes to signal now. `descendants` lists all processes below the shim, parents
/// before children.
pub(crate) fn signal_targets(
    descendants: &[Descendant],
    shim: u32,
    main_group: u32,
    stage: StopStage,
    signalled: &BTreeSet<Process>,
    forwards: impl Fn(u32) -> bool,
) -> Vec<Process> {
    // The pid and group of each target that does not forward the signal. Its children in that group
    // are targets too.
    let mut non_forwarding: BTreeSet<(u32, u32)> = BTreeSet::new();
    let mut targets = Vec::new();
    for child in descendants {
        let (pid, group) = (child.process.pid, child.group);
        let is_target = match stage {
            StopStage::Final => true,
            // While the main process runs, it is responsible for processes that left its group.
            StopStage::MainRunning if child.parent == shim => group == main_group,
            StopStage::MainExited if child.parent == shim => group != main_group,
            StopStage::Orphaned if child.parent == shim => true,
            _ => non_forwarding.contains(&(child.parent, group)),
        };
        if !is_target || signalled.contains(&child.process) {
            continue;
        }
        targets.push(child.process);
        let has_children = || descendants.iter().any(|other| other.parent == pid);
        if has_children() && !forwards(pid) {
            non_forwarding.insert((pid, group));
        }
    }
    targets
}

/// Returns whether a process is expected to forward the signal to its children.
pub(crate) fn forwards_signal(pid: u32, signal: Signal) -> bool {
    // A terminal sends these signals to the whole group, so programs do not forward them.
    let is_terminal_signal = [Signal::INT, Signal::QUIT].contains(&signal);
    !is_terminal_signal && process::has_handler(pid, signal) && !is_shell(pid)
}

pub(crate) fn is_shell(pid: u32) -> bool {
    let names = [process::program(pid), process::name(pid)];
    names.iter().flatten().any(|name| SHELLS.contains(&name.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each process is written as `pid parent group`. The shim is 1, and the main process is 2.
    fn check(
        descendants: &str,
        stage: StopStage,
        signalled: &[u32],
        forwarding: &[u32],
        expected: &[u32],
    ) {
        let process = |pid| Process { pid, start: 7 };
        let descendants: Vec<Descendant> = descendants
            .split(", ")
            .map(|child| {
                let numbers: Vec<u32> = child.split(' ').map(|n| n.parse().unwrap()).collect();
                let [pid, parent, group] = numbers[..] else { panic!("{child}") };
                Descendant { process: process(pid), parent, group }
            })
            .collect();
        let signalled = signalled.iter().copied().map(process).collect();
        let found =
            signal_targets(&descendants, 1, 2, stage, &signalled, |pid| forwarding.contains(&pid));
        let found: Vec<u32> = found.into_iter().map(|process| process.pid).collect();
        assert_eq!(found, expected, "{descendants:?} {stage:?}");
    }

    #[test]
    fn signals_each_process_once() {
        use StopStage::{Final, MainExited, MainRunning, Orphaned};

        // sh -c "server; true": signal both, and do not signal the server again after the shell
        // dies.
        check("2 1 2, 3 2 2", MainRunning, &[], &[3], &[2, 3]);
        check("3 1 2", Orphaned, &[2, 3], &[3], &[]);
        // sh -c "a; b", where b started just before the shell was signalled.
        check("4 1 2", Orphaned, &[2, 3], &[], &[4]);
        // sh -c "trap 'dump; exit' TERM; server", after the server has exited: the dump may finish.
        check("2 1 2, 4 2 2", MainRunning, &[2, 3], &[], &[]);
        check("2 1 2, 4 2 2", Final, &[2, 3], &[], &[4]);
        // npm -> node: only npm signals node.
        check("2 1 2, 3 2 2", MainRunning, &[], &[2, 3], &[2]);
        // npm -> sh -> node: the signal from npm killed the shell and never reached node.
        check("2 1 2, 4 1 2", MainRunning, &[2], &[2, 4], &[4]);
        // yarn forwards the signal and exits at once. Its child is signalled only if it is still
        // running a little later.
        check("3 1 2, 4 1 4", MainExited, &[2], &[3], &[4]);
        check("3 1 2", Orphaned, &[2], &[3], &[3]);
        // gunicorn below a shell: the master, not its workers.
        check("2 1 2, 3 2 2, 4 3 2, 5 3 2", MainRunning, &[], &[3], &[2, 3]);
        // PostgreSQL below a shell: each of its processes leads a group of its own.
        check("2 1 2, 3 2 2, 4 3 4, 5 3 5", MainRunning, &[], &[], &[2, 3]);
        check("3 1 2, 4 3 4, 5 3 5", Orphaned, &[2, 3], &[], &[]);
        // A daemon that left the group earlier, and its child.
        check("2 1 2, 3 1 3, 4 3 3", MainRunning, &[], &[], &[2]);
        check("3 1 3, 4 3 3", MainExited, &[2], &[], &[3, 4]);
        // A program that handles the signal and waits for its children without signalling them.
        check("2 1 2, 3 2 2, 4 3 4", Final, &[2], &[2], &[3, 4]);
    }
}
