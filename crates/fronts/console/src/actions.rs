//! What buttons do. Each deed stands on the timeline with who did it.

use axum::Extension;
use axum::extract::{Path, State};
use http::{StatusCode, Uri};
use synod_events::DeadLetterResolution as OfLetter;
use synod_sagas::DecisionRequest as OfSaga;
use synod_store::Position;
use synod_sys::clock::now_us;
use synod_telemetry::TimelineEvent;

use crate::access::Session;
use crate::console::Console;
use crate::link::Link;
use crate::trouble::Trouble;

/// The kind of the timeline's events.
pub(crate) const KIND: &str = "action";

/// Does it, and answers a sentence about it.
pub(crate) async fn run(
    State(console): State<Console>,
    Extension(session): Extension<Session>,
    Path(action): Path<String>,
    uri: Uri,
) -> (StatusCode, String) {
    let (asked, at_us) = (Link::of(&uri), now_us());
    // A browser that leaves does not part a deed from its line on the timeline.
    let done = tokio::spawn(async move {
        let deed = perform(&console, &action, &asked).await?;
        let text = format!("{} {deed}", session.holder.name);
        let [app, service] = ["app", "service"].map(|name| asked.get(name).map(str::to_owned));
        console.parts.telemetry.record_event(TimelineEvent {
            at_us,
            app,
            service,
            instance: None,
            kind: KIND.into(),
            text,
        });
        Ok::<_, Trouble>(deed)
    });
    match done.await.map_err(Trouble::from).flatten() {
        Ok(deed) => (StatusCode::OK, format!("You {deed}.")),
        Err(trouble) => (trouble.status, trouble.text.0),
    }
}

/// Answers what was done, as it follows a name.
async fn perform(console: &Console, action: &str, asked: &Link) -> Result<String, Trouble> {
    let get = |name| asked.get(name).ok_or_else(|| Trouble::bad(format!("`{name}` is missing")));
    let app = get("app")?;
    match action {
        "restart" => {
            console.jobs.restart(app, Some(get("service")?)).await?;
            Ok(format!("restarted {}", get("service")?))
        }
        "stop" => {
            console.jobs.stop(app, get("service")?).await?;
            Ok(format!("stopped {}", get("service")?))
        }
        "retry-letter" | "skip-event" | "skip-letter" => {
            let position =
                get("position")?.parse().map_err(|_| Trouble::bad("`position` is no number"))?;
            let name = get("subscription")?;
            console
                .keyspace(app)
                .await?
                .ok_or_else(|| Trouble::not_found("The app has no events."))?;
            if action == "skip-event" {
                console.parts.subscriptions.skip(app, name, Some(Position::new(position))).await?;
                return Ok(format!("skipped event {position} of subscription {name}"));
            }
            let (decision, verb) = match action {
                "retry-letter" => (OfLetter::Retry, "retried"),
                _ => (OfLetter::Skip, "discarded"),
            };
            console
                .parts
                .subscriptions
                .resolve_dead_letter(app, name, Position::new(position), decision)
                .await?;
            Ok(format!("{verb} the dead letter {position} of subscription {name}"))
        }
        _ => {
            let (decision, verb) = of_saga(action, asked.get("step").map(str::to_owned))?;
            let keyspace = console.keyspace(app).await?;
            let keyspace = keyspace.ok_or_else(|| Trouble::not_found("The app has no sagas."))?;
            console.parts.sagas.decide(keyspace, get("saga")?, &decision).await?;
            let step = asked.get("step").map(|step| format!("step {step} of ")).unwrap_or_default();
            Ok(format!("{verb} {step}saga {}", get("saga")?))
        }
    }
}

fn of_saga(action: &str, step: Option<String>) -> Result<(OfSaga, &'static str), Trouble> {
    Ok(match action {
        "approve" => (OfSaga::Approve { step, response: None }, "approved"),
        "give-up" => (OfSaga::GiveUp, "gave up"),
        "refuse" => (OfSaga::Refuse { step, reason: None }, "refused"),
        "retry" => (OfSaga::Retry { step, input: None }, "retried"),
        "skip" => (OfSaga::Skip { step }, "skipped"),
        "undo" => (OfSaga::Undo, "undid"),
        _ => return Err(Trouble::not_found(format!("There is no action `{action}`."))),
    })
}
