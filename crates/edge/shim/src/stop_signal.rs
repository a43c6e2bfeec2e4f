//! Who is told to end, and when: each process once.
//!
//! A second signal is no reminder: Node's `once` handlers are gone by then and the default ends the program in
//! the middle of its last answers, and others take it for "at once". So the signal goes down the tree from the
//! first process, as far as nobody else passes it on. A shell and a program without a handler pass nothing
//! on, so what they started is told, too. Whoever handles the signal sees to its own processes: npm passes it
//! on, and a master of workers ends them in its order. What is left behind by somebody who ended is told then.
//!
//! What somebody starts after being told is how it ends, such as the dump that a shell makes in its `trap`.
//! Only the last call reaches that.

use std::collections::BTreeSet;

use synod_sys::process::{self, Descendant, Process};
use synod_sys::signal::Signal;

/// Programs that may handle a signal and still tell nobody.
const SHELLS: [&str; 9] = ["ash", "bash", "busybox", "dash", "fish", "ksh", "mksh", "sh", "zsh"];

/// How far the end of an instance has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StopStage {
    /// Its first process runs.
    MainRunning,
    /// Its first process ended in order, and may have told those of its group.
    MainExited,
    /// What is left has nobody to tell it.
    Orphaned,
    /// The kill is near, so whoever was not told by us is.
    Final,
}

/// Who is to be told now. `family` is all that runs below the shim, parents before their children; `first` is
/// the group of the instance's first process.
pub(crate) fn signal_targets(
    descendants: &[Descendant],
    shim: u32,
    main_group: u32,
    stage: StopStage,
    signalled: &BTreeSet<Process>,
    forwards: impl Fn(u32) -> bool,
) -> Vec<Process> {
    // Those who are told, with their group if what they started in it is told, too.
    let mut non_forwarding: BTreeSet<(u32, u32)> = BTreeSet::new();
    let mut targets = Vec::new();
    for child in descendants {
        let (pid, group) = (child.process.pid, child.group);
        let is_target = match stage {
            StopStage::Final => true,
            // Whoever left the group is the first process's own affair while that runs.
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

/// Whether a process sees to it that what it started gets the signal.
pub(crate) fn forwards_signal(pid: u32, signal: Signal) -> bool {
    // A terminal sends these to the whole group, so programs rely on it and tell nobody.
    let is_terminal_signal = [Signal::INT, Signal::QUIT].contains(&signal);
    let is_shell = || {
        let names = [process::program(pid), process::name(pid)];
        names.iter().flatten().any(|name| SHELLS.contains(&name.as_str()))
    };
    !is_terminal_signal && process::has_handler(pid, signal) && !is_shell()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each process as `pid parent group`; the shim is 1, the first process 2.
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

        // sh -c "server; true": both, and the server not again when the shell has died.
        check("2 1 2, 3 2 2", MainRunning, &[], &[3], &[2, 3]);
        check("3 1 2", Orphaned, &[2, 3], &[3], &[]);
        // sh -c "a; b", where b began just before the shell was told.
        check("4 1 2", Orphaned, &[2, 3], &[], &[4]);
        // sh -c "trap 'dump; exit' TERM; server", once the server has ended: the dump is let finish.
        check("2 1 2, 4 2 2", MainRunning, &[2, 3], &[], &[]);
        check("2 1 2, 4 2 2", Final, &[2, 3], &[], &[4]);
        // npm -> node: npm passes it on, and is the only one to do so.
        check("2 1 2, 3 2 2", MainRunning, &[], &[2, 3], &[2]);
        // npm -> sh -> node: the shell died of what npm told it, which node never heard.
        check("2 1 2, 4 1 2", MainRunning, &[2], &[2, 4], &[4]);
        // yarn passes it on and leaves at once; what it left has heard it, or else is told a little later.
        check("3 1 2, 4 1 4", MainExited, &[2], &[3], &[4]);
        check("3 1 2", Orphaned, &[2], &[3], &[3]);
        // gunicorn below a shell: the master, not its workers.
        check("2 1 2, 3 2 2, 4 3 2, 5 3 2", MainRunning, &[], &[3], &[2, 3]);
        // PostgreSQL below a shell: each of its processes leads a group of its own.
        check("2 1 2, 3 2 2, 4 3 4, 5 3 5", MainRunning, &[], &[], &[2, 3]);
        check("3 1 2, 4 3 4, 5 3 5", Orphaned, &[2, 3], &[], &[]);
        // A daemon that left the group before, and what it started.
        check("2 1 2, 3 1 3, 4 3 3", MainRunning, &[], &[], &[2]);
        check("3 1 3, 4 3 3", MainExited, &[2], &[], &[3, 4]);
        // A program that handles the signal, waits for others and tells them nothing.
        check("2 1 2, 3 2 2, 4 3 4", Final, &[2], &[2], &[3, 4]);
    }
}
