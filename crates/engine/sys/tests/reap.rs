//! Reaping affects every child of the process, so this test has its own binary.

use std::process::{Command, Stdio};

use synod_sys::reap::{ChildExit, ReapOutcome, any};

#[test]
#[expect(clippy::zombie_processes, reason = "the code under test reaps the child")]
fn reaps_child_in_any_process_group() {
    use std::os::unix::process::CommandExt;
    assert_eq!(any().unwrap(), ReapOutcome::NoChildren);
    let mut command = Command::new("sh");
    command.args(["-c", "read line; exit 5"]).stdin(Stdio::piped()).process_group(0);
    let mut child = command.spawn().unwrap();
    assert_eq!(any().unwrap(), ReapOutcome::StillRunning);
    drop(child.stdin.take());
    let reaped = loop {
        match any().unwrap() {
            ReapOutcome::StillRunning => std::thread::yield_now(),
            reaped => break reaped,
        }
    };
    assert_eq!(reaped, ReapOutcome::Child(child.id(), ChildExit::Code(5)));
    assert_eq!(any().unwrap(), ReapOutcome::NoChildren);
}
