//! `synod mesh status`, `rules` and `suggest`, which print parts of one report.

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use synod_api::{MeshCalls, MeshReport, MeshReportMode, MeshVerdict};
use synod_cli_session::{CliSession, resolve};
use synod_operation::{Failure, FailureKind};
use synod_term::{Exit, OutputFormat, Table, TableCell, Terminal, Tone, format_time_ms};

#[derive(Debug, Args)]
pub(crate) struct ReportArgs {
    /// An app's name or a manifest's path [default: the app of the nearest manifest]
    #[arg(value_name = "APP")]
    app: Option<String>,

    /// The output format
    #[arg(long, value_enum, default_value_t)]
    output: OutputFormat,
}

pub(crate) async fn status(session: &CliSession, args: &ReportArgs) -> Result<Exit> {
    let (report, terminal) = (fetch(session, args).await?, &session.terminal);
    let MeshReport { app, mode, is_observed, edges, missing_nodes, .. } = &report;
    if args.output == OutputFormat::Json {
        let status = json!({
            "app": app, "mode": mode, "is_observed": is_observed, "edges": edges,
            "missing_nodes": missing_nodes,
        });
        return print_json(terminal, &status);
    }
    terminal.print(&describe_mode(&report))?;
    if edges.is_empty() {
        match mode {
            MeshReportMode::Off => {}
            _ if *is_observed => terminal.info("the mesh has seen no calls yet"),
            _ => terminal.info(&unobserved(app)),
        }
        return Ok(Exit::Success);
    }
    let header = ["CALLER", "TARGET", "PORT", "CALLS", "TRANSPORT", "VERDICT", "LAST", "REQUEST"];
    let mut table = Table::new(header);
    edges.iter().for_each(|calls| table.add_row(edge_row(&report, calls)));
    terminal
        .print(&format!("\n{}", table.render(&terminal.for_stdout(), usize::MAX).join("\n")))?;
    if edges.iter().any(|calls| calls.lacks_rule) {
        terminal.info(&format!("`synod mesh suggest {app}` prints the missing rules"));
    }
    Ok(Exit::Success)
}

pub(crate) async fn rules(session: &CliSession, args: &ReportArgs) -> Result<Exit> {
    let (report, terminal) = (fetch(session, args).await?, &session.terminal);
    let MeshReport { app, mode, rules, egress, .. } = &report;
    if args.output == OutputFormat::Json {
        let rules = json!({ "app": app, "mode": mode, "rules": rules, "egress": egress });
        return print_json(terminal, &rules);
    }
    let mut table = Table::new(["NAME", "SOURCE", "ALLOWS"]);
    let callers = rules.iter().map(|(target, rules)| {
        (target, if rules.is_derived { "derived" } else { "[allow]" }, "from", &rules.allow)
    });
    let hosts = egress.iter().map(|(service, hosts)| (service, "egress", "to", hosts));
    for (name, source, direction, entries) in callers.chain(hosts) {
        let entries = entries.iter().map(|entry| format!("{direction} {entry}"));
        let mut entries: Vec<_> = entries.collect();
        entries.extend(name.starts_with("route.").then(|| "from outside the mesh".to_owned()));
        entries.extend(entries.is_empty().then(|| "nothing".to_owned()));
        entries.into_iter().for_each(|it| table.add_row([name.into(), source.into(), it.into()]));
    }
    if *mode == MeshReportMode::Off {
        terminal.info(&format!("{app} is not in the mesh; with `mesh = true` it gets these rules"));
    }
    terminal.print(&table.render(&terminal.for_stdout(), usize::MAX).join("\n"))?;
    Ok(Exit::Success)
}

pub(crate) async fn suggest(session: &CliSession, args: &ReportArgs) -> Result<Exit> {
    let (report, terminal) = (fetch(session, args).await?, &session.terminal);
    let MeshReport { app, mode, suggestion, .. } = &report;
    if !report.is_observed {
        let is_off = *mode == MeshReportMode::Off;
        let message = if is_off { describe_mode(&report) } else { unobserved(app) };
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    if args.output == OutputFormat::Json {
        return print_json(terminal, &json!(suggestion));
    }
    if suggestion.toml.is_empty() {
        terminal.info(&format!("the rules of {app} allow every call that the mesh has seen"));
        return Ok(Exit::Success);
    }
    terminal.print(suggestion.toml.trim_end())?;
    if !suggestion.allow.is_empty() || !suggestion.egress.is_empty() {
        terminal.info("check that each new rule is intended, then set these keys in the manifest");
    }
    Ok(Exit::Success)
}

async fn fetch(session: &CliSession, args: &ReportArgs) -> Result<MeshReport> {
    let client = session.data_dir.client();
    let app = resolve::app(&client, args.app.as_deref()).await?;
    let report = client.app(&app).show_mesh().await?;
    report.missing_nodes.values().for_each(|message| session.warn_missing_node(message));
    Ok(report)
}

fn print_json(terminal: &Terminal, value: &Value) -> Result<Exit> {
    terminal.print(&serde_json::to_string_pretty(value)?)?;
    Ok(Exit::Success)
}

fn describe_mode(MeshReport { app, mode, .. }: &MeshReport) -> String {
    match mode {
        MeshReportMode::Off => format!(
            "{app} is not in the mesh; `mesh = \"audit\"` in its manifest records its calls"
        ),
        MeshReportMode::Audit => {
            format!("{app} is in the mesh, in audit mode: calls without a rule are reported")
        }
        MeshReportMode::Enforce => format!("{app} is in the mesh: calls without a rule are denied"),
    }
}

fn unobserved(app: &str) -> String {
    format!("Synod does not see the calls of {app}; on Kubernetes, the cluster's mesh reports them")
}

fn edge_row(report: &MeshReport, calls: &MeshCalls) -> [TableCell; 8] {
    let prefix = format!("{}/", report.app);
    let name = |name: &str| TableCell::from(name.strip_prefix(&prefix).unwrap_or(name));
    let verdict = match (calls.verdict, report.still_denies(calls)) {
        (MeshVerdict::Allowed, _) => "allowed".into(),
        (MeshVerdict::Denied, true) => TableCell::styled("denied", Tone::Error),
        (MeshVerdict::WouldDeny, true) => TableCell::styled("would deny", Tone::Warning),
        (MeshVerdict::Denied, false) => TableCell::styled("denied earlier", Tone::Dim),
        (MeshVerdict::WouldDeny, false) => TableCell::styled("would deny earlier", Tone::Dim),
    };
    [
        name(&calls.caller),
        name(&calls.target),
        calls.port.as_str().into(),
        calls.count.to_string().into(),
        calls.transport().unwrap_or(if calls.is_egress() { "outside" } else { "-" }).into(),
        verdict,
        format_time_ms(calls.last_ms).into(),
        calls.request.as_str().into(),
    ]
}
