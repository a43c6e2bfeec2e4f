//! Runs seeds until one has a finding, then narrows the finding down to one service.

use std::time::{Duration, Instant};

use anyhow::Result;
use serde::Serialize;
use serde_json::Value;
use synod_cli_data::trace::waterfall;
use synod_cli_session::CliSession;
use synod_operation::{Failure, FailureKind, Interrupts};
use synod_rehearsal::app::drain::allow_name;
use synod_rehearsal::{CallFault, FaultPlan, RehearsalFinding, RehearsalReport};
use synod_term::{Exit, OutputFormat, Tone};

use super::runner::{SeedResult, SeedRunner};
use super::{RehearseArgs, command_line, retries};

const NO_CALLS: &str = "nothing was rehearsed: the load made no calls. It must use the app through a service's \
     NAME_URL, events, or the manifest's sagas";
const NO_FAULTS: &str = "nothing was rehearsed: no fault was injected. Make more calls in the load, or try more \
     seeds with --minutes, and without --faults, --only or --spare";

pub(super) struct SeedSearch<'a> {
    pub(super) session: &'a CliSession,
    pub(super) args: &'a RehearseArgs,
    pub(super) faults: &'a [CallFault],
    pub(super) runner: &'a SeedRunner<'a>,
}

/// The output of `--output json`.
#[derive(Debug, Serialize)]
struct SearchReport<'a> {
    /// The number of seeds that ran.
    seeds: u64,
    /// The number of calls with a fault.
    faults: usize,
    /// The first seed with a finding.
    case: Option<&'a RehearsalReport>,
    /// The command that reproduces `case`.
    repeat: Option<String>,
    /// The trace of the most relevant call of `case`.
    #[serde(skip_serializing_if = "Option::is_none")]
    trace: Option<Value>,
}

impl SeedSearch<'_> {
    pub(super) async fn run(&self, interrupts: &mut Interrupts) -> Result<Exit> {
        let Self { session, args, .. } = self;
        let started = Instant::now();
        let should_continue = |seeds_run: u64| match args.minutes {
            Some(minutes) => started.elapsed() < Duration::from_secs(60 * u64::from(minutes)),
            // This many consecutive seeds cover every kind of fault.
            None => seeds_run < args.seed.map_or(self.faults.len() as u64, |_| 1),
        };
        let (mut seeds, mut faults) = (0, 0);
        while seeds == 0 || should_continue(seeds) {
            let seed = args.seed.unwrap_or(1).saturating_add(seeds);
            let plan = self.plan(seed, args.only.as_deref());
            let Some(result) = self.runner.run_seed(seed, plan, interrupts).await? else {
                return Ok(Exit::Interrupted);
            };
            let SeedResult { report: mut seed_report, mut trace, unfinished } = result;
            seeds += 1;
            faults += seed_report.fault_count();
            let (calls, faulted) = (seed_report.calls.len(), seed_report.fault_count());
            let verdict = if seed_report.findings.is_empty() { "passed" } else { "failed" };
            let message = format!("seed {seed}: {calls} calls, {faulted} with a fault: {verdict}");
            session.terminal.info(&message);
            if let Some(unfinished) = unfinished {
                session.terminal.info(&format!("  not checked: {unfinished}"));
            }
            if seed_report.findings.is_empty() {
                // Fail early, because the load would make no calls with other seeds either.
                if calls == 0 && faults == 0 {
                    return Err(Failure::new(FailureKind::Usage, NO_CALLS).into());
                }
                continue;
            }
            let mut only = args.only.clone();
            if !identifies_service(&seed_report) {
                let completed = self.check_baseline(&seed_report, interrupts).await?;
                if completed
                    && only.is_none()
                    && let Some((service, narrowed)) = self.narrow(&seed_report, interrupts).await?
                {
                    only = Some(service);
                    SeedResult { report: seed_report, trace, .. } = narrowed;
                }
            }
            seed_report.only.clone_from(&only);
            let repro_command = command_line::for_seed(std::env::args(), seed, only.as_deref());
            let report = SearchReport {
                seeds,
                faults,
                case: Some(&seed_report),
                repeat: Some(repro_command),
                trace,
            };
            self.print_report(&report)?;
            return Ok(Exit::Failed);
        }
        if faults == 0 {
            return Err(Failure::new(FailureKind::Usage, NO_FAULTS).into());
        }
        self.print_report(&SearchReport { seeds, faults, case: None, repeat: None, trace: None })?;
        Ok(Exit::Success)
    }

    fn plan(&self, seed: u64, only: Option<&str>) -> FaultPlan {
        let plan = FaultPlan::new(seed, self.faults);
        match only {
            Some(service) => plan.restrict_to(service),
            None => plan,
        }
    }

    /// Reruns the seed without faults, and fails if that has findings too. Returns `false` if
    /// interrupted.
    async fn check_baseline(
        &self,
        seed_report: &RehearsalReport,
        interrupts: &mut Interrupts,
    ) -> Result<bool> {
        self.session.terminal.info("running the seed again without faults");
        let baseline = self
            .runner
            .run_seed(seed_report.seed, FaultPlan::new(seed_report.seed, &[]), interrupts)
            .await?;
        let Some(SeedResult { report: baseline, .. }) = baseline else { return Ok(false) };
        if baseline.findings.is_empty() {
            return Ok(true);
        }
        self.session.terminal.error(&baseline.to_string());
        let mut message =
            "this also happens without any fault, so the rehearsal is inconclusive; debug it \
             with `synod test`"
                .to_owned();
        if let Some(name) = baseline.findings.iter().find_map(allow_name) {
            message += &format!(". If it is intended, pass --allow {name}");
        }
        Err(Failure::new(FailureKind::Usage, message).into())
    }

    /// Reruns the seed once per service, with faults only in calls to that service. Returns the
    /// first service whose run still has a finding.
    async fn narrow(
        &self,
        seed_report: &RehearsalReport,
        interrupts: &mut Interrupts,
    ) -> Result<Option<(String, SeedResult)>> {
        for service in seed_report.faulted_services() {
            self.session
                .terminal
                .info(&format!("running the seed again with faults only in calls to {service}"));
            let plan = self.plan(seed_report.seed, Some(service));
            let Some(narrowed) = self.runner.run_seed(seed_report.seed, plan, interrupts).await?
            else {
                return Ok(None);
            };
            if !narrowed.report.findings.is_empty() {
                return Ok(Some((service.to_owned(), narrowed)));
            }
        }
        Ok(None)
    }

    fn print_report(&self, report: &SearchReport<'_>) -> Result<()> {
        let terminal = self.session.terminal;
        if self.args.output == OutputFormat::Json {
            terminal.print(&serde_json::to_string_pretty(report)?)?;
            return Ok(());
        }
        let terminal = terminal.for_stdout();
        let SearchReport { seeds, faults, .. } = report;
        let (Some(seed_report), Some(repro_command)) = (report.case, &report.repeat) else {
            let text = format!(
                "{seeds} seeds, {faults} calls with a fault: the load passed, no saga is stuck, \
                 there are no dead letters, no service exited, and no repeated call took effect \
                 twice"
            );
            terminal.print(&terminal.paint(Tone::Success, &text))?;
            return Ok(());
        };
        let trace = match (&report.trace, seed_report.most_relevant_call()) {
            (Some(trace), Some(call)) => {
                let mut trace = trace.clone();
                let folded = match retries::remove_repeated(&mut trace) {
                    0 => String::new(),
                    count => format!("({count} more retries failed in the same way)\n"),
                };
                let trace = waterfall::render_json(trace, &self.session.terminal)?;
                format!("\nTrace of call {}:\n{trace}\n{folded}", call + 1)
            }
            _ => String::new(),
        };
        // The diagnosis comes last, so that it stays on the screen.
        let (calls, diagnosis) = (seed_report.history(), seed_report.diagnosis());
        let diagnosis = diagnosis.trim_end();
        terminal.print(&format!(
            "{calls}{trace}\nReproduce it with\n  {repro_command}\n\n{diagnosis}"
        ))?;
        Ok(())
    }
}

/// Returns whether a finding already identifies the faulty service.
fn identifies_service(seed_report: &RehearsalReport) -> bool {
    let has_service = |finding: &RehearsalFinding| {
        matches!(finding, RehearsalFinding::AppliedTwice { .. } | RehearsalFinding::Exited { .. })
    };
    seed_report.findings.iter().any(has_service)
}
