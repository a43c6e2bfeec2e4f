//! Tests `synod run`, `synod task` and the schedules of tasks.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use crate::home::{TestHome, kill, wait_for_text};
use crate::metrics::admin;
use crate::releases::check;

fn start(settings: &str) -> TestHome {
    let home = TestHome::new();
    let manifest = format!("app = 'jobs'\n[service.job]\nkind = 'task'\n{settings}");
    home.up(&home.manifest("app.toml", &manifest));
    home
}

#[test]
fn run_passes_on_output_exit_code_and_interrupt() {
    let home = start("run = ['sh', '-c']\nschedule = 'manual'");
    let script = "synod run job -- 'echo out $SYNOD_APP; echo oops >&2; exit 7'";
    assert_eq!(check(&home, script, 7, &["oops"]).stdout(), "out jobs\n");
    check(&home, "synod why; synod ps", 0, &["synod task logs jobs/job 1", "run 1 failed"]);
    check(&home, "synod task logs job 1", 0, &["out jobs"]);

    let script = "trap 'seq 5000; exit' TERM; echo started; while :; do sleep 0.1; done";
    let mut command = home.command(["run", "job", "--quiet", "--", script]);
    let mut run = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(run.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "started");
    kill(run.id(), "INT");
    assert_eq!(lines.count(), 5000);
    assert_eq!(run.wait().unwrap().code(), Some(130));
    check(&home, "synod task history", 0, &["failed", "cancelled"]);
    let timeline = wait_for_text("run-failed", || admin(&home, "/v1/timeline?app=jobs"));
    assert!(!timeline.contains(r#""kind":"exited""#), "{timeline}");
}

#[test]
fn schedule_skips_overlapping_runs() {
    let home = start("run = ['sleep', '600']\nschedule = '* * * * * *'");
    wait_for_text("was skipped: run 1 had not finished", || admin(&home, "/v1/timeline?app=jobs"));
    check(&home, "synod task history job", 0, &["skipped", "next at"]);
    check(&home, "synod task cancel job 1", 0, &["run 1 was cancelled"]);
    check(&home, "synod task cancel job 9999", 4, &["no run 9999"]);
}
