//! Goes through seeds until one brings something to light, and looks for the service that is enough for it.

use std::time::{Duration, Instant};

use anyhow::Result;
use serde::Serialize;
use serde_json::Value;
use synod_cli_data::trace::waterfall;
use synod_cli_session::Session;
use synod_operation::{Failure, FailureKind, Interrupts};
use synod_rehearsal::app::drain::allow_name;
use synod_rehearsal::{CallFault, FaultPlan, RehearsalFinding, RehearsalReport};
use synod_term::{Exit, Output, Tone};

use super::performance::{Performance, Played};
use super::{RehearseArgs, command_line, retries};

const NO_CALLS: &str = "nothing was rehearsed: no call was seen. The load has to use the app, by the NAME_URL of a \
    service, by events, or by sagas of the manifest";
const NO_FAULTS: &str = "nothing was rehearsed: no call was disturbed. Have the load make more calls, or try more seeds \
    with --minutes, and without --faults, --only or --spare";

pub(super) struct Search<'a> {
    pub(super) session: &'a Session,
    pub(super) args: &'a RehearseArgs,
    pub(super) faults: &'a [CallFault],
    pub(super) performance: &'a Performance<'a>,
}

/// What `--output json` prints.
#[derive(Debug, Serialize)]
struct Report<'a> {
    /// How many seeds were rehearsed.
    seeds: u64,
    /// How many calls met something.
    faults: usize,
    /// The first seed that found something.
    case: Option<&'a RehearsalReport>,
    /// The command that repeats it.
    repeat: Option<String>,
    /// The trace of the call that tells most of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    trace: Option<Value>,
}

impl Search<'_> {
    pub(super) async fn run(&self, interrupts: &mut Interrupts) -> Result<Exit> {
        let Self { session, args, .. } = self;
        let began = Instant::now();
        let goes_on = |done: u64| match args.minutes {
            Some(minutes) => began.elapsed() < Duration::from_secs(60 * u64::from(minutes)),
            // So many seeds in a row have every fault among them.
            None => done < args.seed.map_or(self.faults.len() as u64, |_| 1),
        };
        let (mut seeds, mut faults) = (0, 0);
        while seeds == 0 || goes_on(seeds) {
            let seed = args.seed.unwrap_or(1).saturating_add(seeds);
            let plan = self.plan(seed, args.only.as_deref());
            let Some(played) = self.performance.of(seed, plan, interrupts).await? else {
                return Ok(Exit::Interrupted);
            };
            let Played { mut case, mut trace, open } = played;
            seeds += 1;
            faults += case.fault_count();
            let (calls, met) = (case.calls.len(), case.fault_count());
            let how = if case.findings.is_empty() { "well" } else { "something is wrong" };
            let said = format!("seed {seed}: {calls} calls, {met} of them disturbed: {how}");
            session.terminal.say(&said);
            if let Some(open) = open {
                session.terminal.say(&format!("  not judged: {open}"));
            }
            if case.findings.is_empty() {
                // No other seed would have more.
                if calls == 0 && faults == 0 {
                    return Err(Failure::new(FailureKind::Usage, NO_CALLS).into());
                }
                continue;
            }
            let mut only = args.only.clone();
            if !names_service(&case) {
                let stays = self.refuse_broken(&case, interrupts).await?;
                if stays
                    && only.is_none()
                    && let Some((service, narrowed)) = self.narrow(&case, interrupts).await?
                {
                    only = Some(service);
                    Played { case, trace, .. } = narrowed;
                }
            }
            case.only.clone_from(&only);
            let repeat = command_line::repeat(std::env::args(), seed, only.as_deref());
            let report = Report { seeds, faults, case: Some(&case), repeat: Some(repeat), trace };
            self.show(&report)?;
            return Ok(Exit::Failed);
        }
        if faults == 0 {
            return Err(Failure::new(FailureKind::Usage, NO_FAULTS).into());
        }
        self.show(&Report { seeds, faults, case: None, repeat: None, trace: None })?;
        Ok(Exit::Done)
    }

    fn plan(&self, seed: u64, only: Option<&str>) -> FaultPlan {
        let plan = FaultPlan::new(seed, self.faults);
        match only {
            Some(service) => plan.only(service),
            None => plan,
        }
    }

    /// Refuses an app or a load that is not well when nothing is done to it. False when the user has enough.
    async fn refuse_broken(
        &self,
        case: &RehearsalReport,
        interrupts: &mut Interrupts,
    ) -> Result<bool> {
        self.session.terminal.say("trying the same without any fault");
        let calm =
            self.performance.of(case.seed, FaultPlan::new(case.seed, &[]), interrupts).await?;
        let Some(Played { case: calm, .. }) = calm else { return Ok(false) };
        if calm.findings.is_empty() {
            return Ok(true);
        }
        self.session.terminal.error(&calm.to_string());
        let mut message =
            "this happens without any fault, too, so a rehearsal tells nothing; try it with `synod test`".to_owned();
        if let Some(name) = calm.findings.iter().find_map(allow_name) {
            message += &format!(". If it is meant to be so, write --allow {name}");
        }
        Err(Failure::new(FailureKind::Usage, message).into())
    }

    /// The first service that is enough: something is wrong also when nothing but calls to it is disturbed.
    async fn narrow(
        &self,
        case: &RehearsalReport,
        interrupts: &mut Interrupts,
    ) -> Result<Option<(String, Played)>> {
        for service in case.faulted_services() {
            self.session
                .terminal
                .say(&format!("trying it with nothing but calls to {service} disturbed"));
            let plan = self.plan(case.seed, Some(service));
            let Some(narrowed) = self.performance.of(case.seed, plan, interrupts).await? else {
                return Ok(None);
            };
            if !narrowed.case.findings.is_empty() {
                return Ok(Some((service.to_owned(), narrowed)));
            }
        }
        Ok(None)
    }

    fn show(&self, report: &Report<'_>) -> Result<()> {
        let terminal = self.session.terminal;
        if self.args.output == Output::Json {
            terminal.data(&serde_json::to_string_pretty(report)?)?;
            return Ok(());
        }
        let terminal = terminal.for_data();
        let Report { seeds, faults, .. } = report;
        let (Some(case), Some(repeat)) = (report.case, &report.repeat) else {
            let text = format!(
                "{seeds} seeds, {faults} calls disturbed: the load found nothing wrong, no saga is stuck, no event \
                 was given up, no service ended, and none answered a call twice as if there were two"
            );
            terminal.data(&terminal.paint(Tone::Good, &text))?;
            return Ok(());
        };
        let trace = match (&report.trace, case.most_relevant_call()) {
            (Some(trace), Some(call)) => {
                let mut trace = trace.clone();
                let folded = match retries::fold(&mut trace) {
                    0 => String::new(),
                    count => format!("({count} more retries failed in the same way)\n"),
                };
                let trace = waterfall::of(trace, &self.session.terminal)?;
                format!("\nWhat services did for call {}:\n{trace}\n{folded}", call + 1)
            }
            _ => String::new(),
        };
        // The diagnosis comes last, so that it stays on the screen.
        let (calls, diagnosis) = (case.history(), case.diagnosis());
        let diagnosis = diagnosis.trim_end();
        terminal
            .data(&format!("{calls}{trace}\nIt happens again with\n  {repeat}\n\n{diagnosis}"))?;
        Ok(())
    }
}

/// Whether it says which service is to be mended.
fn names_service(case: &RehearsalReport) -> bool {
    let is_named = |finding: &RehearsalFinding| {
        matches!(finding, RehearsalFinding::AppliedTwice { .. } | RehearsalFinding::Exited { .. })
    };
    case.findings.iter().any(is_named)
}
