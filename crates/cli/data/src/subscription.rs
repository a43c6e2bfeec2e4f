//! `synod subscription …`: who is told of events, how far each is, and what was not taken.

use anyhow::Result;
use clap::{Args, Subcommand};
use serde::Deserialize;
use synod_api::{DeadLetterAction, EventPosition, SkipRequest};
use synod_cli_session::{Session, of_apps};
use synod_events::{
    DeadLetter, InFlightEvent, RemovedEvents, SeekResult, SkippedEvent, SubscriptionStatus,
};
use synod_operation::{Failure, FailureKind, kind_of};
use synod_term::{Exit, Output, Table, moment_ms};

use crate::app_client::Asked;

/// Inspect subscriptions, skip a failing event, and manage dead letters.
#[derive(Debug, Args)]
pub struct SubscriptionArgs {
    /// The app [default: the app of the nearest app.toml, or the only app]
    #[arg(long, global = true, value_name = "APP")]
    app: Option<String>,

    /// The output format
    #[arg(long, value_enum, default_value_t, global = true)]
    output: Output,

    #[command(subcommand)]
    verb: SubscriptionVerb,
}

#[derive(Debug, Subcommand)]
enum SubscriptionVerb {
    /// List the app's subscriptions, their progress and what blocks them
    Ls,
    /// Show one subscription in detail
    Show {
        /// The subscription's name
        name: String,
    },
    /// Skip one event that blocks a subscription, and keep it as a dead letter
    Skip {
        /// The subscription's name
        name: String,
        /// The event to skip [default: the oldest event that is failing or holds its key]
        #[arg(long, value_name = "POSITION")]
        position: Option<u64>,
        /// Skip the event in the running rebuild of the subscription's service
        #[arg(long)]
        rebuild: bool,
    },
    /// List, retry or skip dead letters: events that the subscriber refused or that ran out of
    /// retries
    Dead {
        /// The subscription's name
        name: String,
        /// Redeliver the dead letter at this position, or all dead letters
        #[arg(long, value_name = "POSITION|all", value_parser = which)]
        retry: Option<Which>,
        /// Discard the dead letter at this position, or all dead letters
        #[arg(long, value_name = "POSITION|all", value_parser = which, conflicts_with = "retry")]
        skip: Option<Which>,
    },
}

/// Dead letters that are decided about.
#[derive(Clone, Copy, Debug)]
enum Which {
    All,
    At(u64),
}

fn which(text: &str) -> Result<Which, Failure> {
    let position = || text.parse().map(Which::At);
    if text == "all" { Ok(Which::All) } else { position() }
        .map_err(|_| Failure::new(FailureKind::Usage, "write the position of an event, or all"))
}

/// What a table shows of an event.
#[derive(Debug, Deserialize)]
struct Event {
    r#type: String,
    source: String,
    subject: Option<String>,
}

pub fn run(session: &Session, args: &SubscriptionArgs) -> Result<Exit> {
    of_apps(session, execute(session, args))
}

async fn execute(session: &Session, args: &SubscriptionArgs) -> Result<Exit> {
    let app = args.app.as_deref();
    let asked = match args.verb {
        SubscriptionVerb::Dead { .. } => Asked::find_kept(session, app).await?,
        _ => Asked::find(session, app).await?,
    };
    let done = match &args.verb {
        SubscriptionVerb::Ls => list(session, &asked, args.output).await,
        SubscriptionVerb::Show { name } => show(session, &asked, name, args.output).await,
        SubscriptionVerb::Skip { name, position, rebuild } => {
            skip(session, &asked, name, *position, *rebuild, args.output).await
        }
        SubscriptionVerb::Dead { name, retry, skip } => match (retry, skip) {
            (Some(which), _) => {
                decide(session, &asked, name, *which, DeadLetterAction::Retry).await
            }
            (_, Some(which)) => decide(session, &asked, name, *which, DeadLetterAction::Skip).await,
            _ => dead(session, &asked, name, args.output).await,
        },
    };
    asked.leave(session).await?;
    done.map(|()| Exit::Done)
}

async fn list(session: &Session, asked: &Asked, output: Output) -> Result<()> {
    let terminal = &session.terminal;
    if output == Output::Json {
        let answer = asked.api().list_subscriptions_json().await?;
        return Ok(terminal.data(&serde_json::to_string_pretty(&answer)?)?);
    }
    let all = asked.api().list_subscriptions().await?.subscriptions;
    if all.is_empty() {
        let message = format!("{} has no subscriptions; its manifest can name some", asked.app);
        terminal.say(&message);
        return Ok(());
    }
    let mut table = Table::new(["SUBSCRIPTION", "ON", "TO", "POSITION", "LAG", "DEAD", "WHY"]);
    // Below the table, because the last column is cut to the width of the terminal.
    let notes: Vec<String> = all.iter().flat_map(notes).collect();
    for one in all {
        let why = why(&one);
        table.row([
            one.name.into(),
            one.on.join(" ").into(),
            one.to.unwrap_or_else(|| "pulled".into()).into(),
            one.position.to_string().into(),
            one.lag.to_string().into(),
            one.dead.to_string().into(),
            why.into(),
        ]);
    }
    let painted = terminal.for_data();
    terminal.data(&table.lines(&painted, painted.data_width()).join("\n"))?;
    notes.iter().for_each(|note| terminal.say(note));
    Ok(())
}

async fn show(session: &Session, asked: &Asked, name: &str, output: Output) -> Result<()> {
    let terminal = &session.terminal;
    if output == Output::Json {
        let answer = asked.api().show_subscription_json(name).await?;
        return Ok(terminal.data(&serde_json::to_string_pretty(&answer)?)?);
    }
    let one = asked.api().show_subscription(name).await?;
    let mut table = Table::new(["SUBSCRIPTION", ""]);
    let mut row = |name: &str, value: String| table.row([name.into(), value.into()]);
    row("name", one.name.clone());
    row("on", one.on.join(" "));
    row("to", one.to.clone().unwrap_or_else(|| "whoever pulls".into()));
    row("position", format!("{}, {} behind the newest", one.position, one.lag));
    row("dead letters", one.dead.to_string());
    if !one.held.is_empty() {
        let held: Vec<String> = one.held.iter().map(u64::to_string).collect();
        row("held by", held.join(" "));
    }
    if let Some(waits) = &one.wait_reason {
        row("waits", waits.clone());
    }
    if let Some(failed) = &one.failure {
        let synod_events::DeliveryFailure { position, reason, attempt, at_ms } = failed;
        let when = moment_ms(*at_ms);
        row("last failure", format!("{when}, event {position}, attempt {attempt}: {reason}"));
    }
    for at_work in &one.in_flight {
        row("in work", describe_at_work(at_work));
    }
    if let Some(removed) = &one.removed {
        row("removed", describe_removed(removed));
    }
    if let Some(blocked) = &one.blocked {
        row("blocked", blocked.to_string());
    }
    if let Some(remedy) = remedy(&one) {
        row("to unblock", remedy);
    }
    let lines = table.lines(&terminal.for_data(), usize::MAX);
    Ok(terminal.data(&lines[1..].join("\n"))?)
}

async fn skip(
    session: &Session,
    asked: &Asked,
    name: &str,
    position: Option<u64>,
    rebuild: bool,
    output: Output,
) -> Result<()> {
    let event = SkipRequest { position: position.map(EventPosition), rebuild };
    let skipped = asked.api().skip_event(name, &event).await?;
    if output == Output::Json {
        return Ok(session.terminal.data(&serde_json::to_string_pretty(&skipped)?)?);
    }
    let SkippedEvent { position } = skipped;
    session.terminal.say(&if rebuild {
        format!("the rebuild skipped event {position}, which becomes a dead letter of {name} when the rebuild finishes")
    } else {
        format!(
            "{name} skipped event {position} and kept it as a dead letter; \
             `synod subscription dead {name} --retry {position}` redelivers it"
        )
    });
    Ok(())
}

fn remedy(status: &SubscriptionStatus) -> Option<String> {
    status.blocked.as_ref()?.remedy(&status.name)
}

/// How to unblock the subscription, and a loss of events that [`why`] does not show.
fn notes(status: &SubscriptionStatus) -> Vec<String> {
    let name = &status.name;
    let remedy = remedy(status).map(|remedy| format!("{name} is blocked: {remedy}"));
    let lost = status.removed.as_ref().map(describe_removed).filter(|lost| *lost != why(status));
    remedy.into_iter().chain(lost.map(|lost| format!("{name} missed events: {lost}"))).collect()
}

/// What a person should know of it, if anything.
fn why(status: &SubscriptionStatus) -> String {
    if let Some(blocked) = &status.blocked {
        return blocked.to_string();
    }
    // An older daemon does not report `blocked`.
    if let Some(waits) = &status.wait_reason {
        return waits.clone();
    }
    if let [first, ..] = status.held.as_slice() {
        return format!("event {first} holds its key until somebody decides");
    }
    match &status.failure {
        Some(failed) if status.position < failed.position => {
            format!("event {}, attempt {}: {}", failed.position, failed.attempt, failed.reason)
        }
        _ => match &status.in_flight[..] {
            [] => status.removed.as_ref().map(describe_removed).unwrap_or_default(),
            [only] => describe_at_work(only),
            [first, others @ ..] => {
                format!("{}; {} more are, too", describe_at_work(first), others.len())
            }
        },
    }
}

fn describe_at_work(InFlightEvent { position, by, since_ms, until_ms }: &InFlightEvent) -> String {
    let (since, until) = (moment_ms(*since_ms), moment_ms(*until_ms));
    let at = if let [by] = &by[..] { format!(" at {by}") } else { String::new() };
    format!(
        "event {position} is in work since {since}{at}, and is tried again at {until} unless it is answered"
    )
}

fn describe_removed(RemovedEvents { first, last, at_ms }: &RemovedEvents) -> String {
    let at = moment_ms(*at_ms);
    match first == last {
        true => format!("{at}: event {first} was removed by [events] before it was delivered"),
        false => format!(
            "{at}: events from {first} to {last} were removed by [events] before they were delivered"
        ),
    }
}

/// Where a subscription goes on, and what becomes of events that it had not delivered.
pub(crate) fn moved(
    name: &str,
    SeekResult { position, open, dead, skipped: passed }: SeekResult,
) -> String {
    let events = |count| match count {
        1 => "1 event".to_owned(),
        // Not all of very many are counted.
        1000.. => "1000 events or more".to_owned(),
        _ => format!("{count} events"),
    };
    let mut message = format!("{name} goes on after position {position}");
    if open > 0 {
        message += &format!(", and goes on trying {} before that", events(open));
    }
    if dead > 0 {
        message += &format!(
            "; {} before that had not been taken: `synod subscription dead {name}`",
            events(dead)
        );
    }
    if passed > 0 {
        message += &format!("; it passes over {} that nobody has taken", events(passed));
    }
    message
}

async fn letters(asked: &Asked, name: &str) -> Result<Vec<DeadLetter>> {
    let mut all: Vec<DeadLetter> = Vec::new();
    loop {
        let after = all.last().map_or(0, |last| last.position);
        let dead = asked.api().list_dead_letters(name, after).await?.dead;
        if dead.is_empty() {
            return Ok(all);
        }
        all.extend(dead);
    }
}

/// A failing event is not a dead letter yet, so this also names the command that applies to it.
async fn report_no_letters(session: &Session, asked: &Asked, name: &str) {
    session.terminal.say(&format!("{name} has no dead letters"));
    // The subscription has no status while its app is down.
    let status = asked.api().show_subscription(name).await;
    if let Some(remedy) = status.ok().and_then(|status| remedy(&status)) {
        session.terminal.say(&format!("{name} is blocked: {remedy}"));
    }
}

async fn dead(session: &Session, asked: &Asked, name: &str, output: Output) -> Result<()> {
    let letters = letters(asked, name).await?;
    let terminal = &session.terminal;
    if output == Output::Json {
        return Ok(terminal.data(&serde_json::to_string_pretty(&letters)?)?);
    }
    if letters.is_empty() {
        report_no_letters(session, asked, name).await;
        return Ok(());
    }
    let mut table = Table::new(["POSITION", "SINCE", "ATTEMPTS", "TYPE", "STREAM", "REASON"]);
    for letter in letters {
        let event: Option<Event> = serde_json::from_str(letter.event.get()).unwrap_or_default();
        let (kind, stream) = event
            .map(|event| (event.r#type, event.subject.unwrap_or(event.source)))
            .unwrap_or_default();
        table.row([
            letter.position.to_string().into(),
            moment_ms(letter.at_ms).into(),
            letter.attempts.to_string().into(),
            kind.into(),
            stream.into(),
            letter.reason.into(),
        ]);
    }
    let painted = terminal.for_data();
    Ok(terminal.data(&table.lines(&painted, painted.data_width()).join("\n"))?)
}

async fn decide(
    session: &Session,
    asked: &Asked,
    name: &str,
    which: Which,
    action: DeadLetterAction,
) -> Result<()> {
    let positions = match which {
        Which::At(position) => vec![position],
        Which::All => letters(asked, name).await?.iter().map(|letter| letter.position).collect(),
    };
    if positions.is_empty() {
        report_no_letters(session, asked, name).await;
        return Ok(());
    }
    let (mut count, mut left) = (0, None);
    for position in positions {
        match asked.api().decide_dead_letter(name, position, action).await {
            Ok(()) => count += 1,
            // One that can't be decided about keeps none of the others.
            Err(error) => left = Some(error),
        }
    }
    if count > 0 {
        let done =
            if matches!(action, DeadLetterAction::Retry) { "delivered again" } else { "discarded" };
        let noun = if count == 1 { "event is" } else { "events are" };
        session.terminal.say(&format!("{count} {noun} {done}"));
    }
    // Somebody else may have decided about some of many.
    left.filter(|error| count == 0 || kind_of(error) != FailureKind::NotFound).map_or(Ok(()), Err)
}
