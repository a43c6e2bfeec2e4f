//! Shrinks, draws and saves a failing run.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use synod_diagram::{Caption, Charset, Diagram, EventSelection, TextOptions};
use synod_lab::{
    FailureReport, REPLAYS_MAX, ScriptRunner, check_script, run_script, shrink, write_script,
};
use synod_record::{Script, ScriptedMessageFault, Trace, Violation};
use synod_term::Terminal;
use synod_world::RecordingMode;

struct SimRunner;

impl ScriptRunner for SimRunner {
    fn run(&mut self, script: &Script) -> Option<Violation> {
        check_script(script).violation
    }

    fn message_faults(&mut self, script: &Script) -> Vec<ScriptedMessageFault> {
        run_script(script, RecordingMode::Trace).1.message_faults
    }
}

pub(crate) fn shrink_script(script: &Script, violation: &Violation) -> (Script, Violation) {
    let shrunk = shrink(script, violation, REPLAYS_MAX, &mut SimRunner);
    (shrunk.script, shrunk.violation)
}

pub(crate) fn caption(failure: &FailureReport) -> Caption {
    Caption {
        title: failure.violation.to_string(),
        notes: failure.notes(),
        replay: failure.replay_command(),
    }
}

/// Returns options that fit a text diagram to the terminal's width.
pub(crate) fn text_options(terminal: &Terminal, is_ascii: bool) -> TextOptions {
    let width = if terminal.stdout_is_terminal() { terminal.width().clamp(80, 120) } else { 100 };
    let charset = if is_ascii { Charset::Ascii } else { Charset::Unicode };
    TextOptions { width, charset }
}

/// Writes a failure's script, SVG and HTML page into `dir`, and returns their paths.
pub(crate) fn save(
    dir: &Path,
    name: &str,
    failure: &mut FailureReport,
    trace: &Trace,
) -> Result<[PathBuf; 3]> {
    fs::create_dir_all(dir)
        .with_context(|| format!("failed to create directory {}", dir.display()))?;
    let [script, svg, html] =
        ["json", "svg", "html"].map(|extension| dir.join(format!("{name}.{extension}")));
    write_script(&script, &failure.script)?;
    failure.path = Some(script.clone());
    let caption = caption(failure);
    let diagram = Diagram::new(trace, EventSelection::Ancestors);
    write(&svg, &diagram.svg(&caption))?;
    write(&html, &diagram.html(&caption))?;
    Ok([script, svg, html])
}

pub(crate) fn write(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).with_context(|| format!("failed to write {}", path.display()))
}
