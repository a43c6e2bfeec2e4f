//! Handles the actions behind buttons, and records each on the timeline with the user's name.

use axum::Extension;
use axum::extract::{Path, State};
use http::{StatusCode, Uri};
use synod_events::DeadLetterResolution;
use synod_sagas::DecisionRequest;
use synod_store::Position;
use synod_sys::clock::now_us;
use synod_telemetry::TimelineEvent;

use crate::access::BrowserSession;
use crate::console::Console;
use crate::error::PageError;
use crate::link::PageUrl;

/// The timeline event kind of actions.
pub(crate) const EVENT_KIND: &str = "action";

/// Performs an action and responds with a confirmation sentence.
pub(crate) async fn run(
    State(console): State<Console>,
    Extension(session): Extension<BrowserSession>,
    Path(action): Path<String>,
    uri: Uri,
) -> (StatusCode, String) {
    let (url, at_us) = (PageUrl::from_uri(&uri), now_us());
    // Spawned, so that a disconnect cannot cancel between the action and its timeline event.
    let task = tokio::spawn(async move {
        let description = perform(&console, &action, &url).await?;
        let text = format!("{} {description}", session.user.name);
        let [app, service] = ["app", "service"].map(|name| url.get(name).map(str::to_owned));
        console.deps.telemetry.record_event(TimelineEvent {
            at_us,
            app,
            service,
            instance: None,
            kind: EVENT_KIND.into(),
            text,
        });
        Ok::<_, PageError>(description)
    });
    match task.await.map_err(PageError::from).flatten() {
        Ok(description) => (StatusCode::OK, format!("You {description}.")),
        Err(error) => (error.status, error.text.0),
    }
}

/// Performs `action` and returns a past-tense description, such as "restarted web".
async fn perform(console: &Console, action: &str, url: &PageUrl) -> Result<String, PageError> {
    let get =
        |name| url.get(name).ok_or_else(|| PageError::bad_request(format!("`{name}` is missing")));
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
        "promote" => {
            let rollout = console.jobs.promote_rollout(app, get("service")?, false).await?;
            Ok(format!("promoted {} ({})", get("service")?, rollout.describe()))
        }
        "abort" => {
            console.jobs.abort_rollout(app, get("service")?).await?;
            Ok(format!("aborted the rollout of {}", get("service")?))
        }
        "retry-letter" | "skip-event" | "skip-letter" => {
            let position = get("position")?
                .parse()
                .map_err(|_| PageError::bad_request("`position` is not a number"))?;
            let name = get("subscription")?;
            console
                .keyspace(app)
                .await?
                .ok_or_else(|| PageError::not_found("The app has no events."))?;
            if action == "skip-event" {
                console.deps.subscriptions.skip(app, name, Some(Position::new(position))).await?;
                return Ok(format!("skipped event {position} of subscription {name}"));
            }
            let (decision, verb) = match action {
                "retry-letter" => (DeadLetterResolution::Retry, "retried"),
                _ => (DeadLetterResolution::Skip, "discarded"),
            };
            console
                .deps
                .subscriptions
                .resolve_dead_letter(app, name, Position::new(position), decision)
                .await?;
            Ok(format!("{verb} the dead letter {position} of subscription {name}"))
        }
        _ => {
            let (decision, verb) = saga_decision(action, url.get("step").map(str::to_owned))?;
            let keyspace = console.keyspace(app).await?;
            let keyspace = keyspace.ok_or_else(|| PageError::not_found("The app has no sagas."))?;
            console.deps.sagas.decide(keyspace, get("saga")?, &decision).await?;
            let step = url.get("step").map(|step| format!("step {step} of ")).unwrap_or_default();
            Ok(format!("{verb} {step}saga {}", get("saga")?))
        }
    }
}

fn saga_decision(
    action: &str,
    step: Option<String>,
) -> Result<(DecisionRequest, &'static str), PageError> {
    Ok(match action {
        "approve" => (DecisionRequest::Approve { step, response: None }, "approved"),
        "give-up" => (DecisionRequest::GiveUp, "gave up"),
        "refuse" => (DecisionRequest::Refuse { step, reason: None }, "refused"),
        "retry" => (DecisionRequest::Retry { step, input: None }, "retried"),
        "skip" => (DecisionRequest::Skip { step }, "skipped"),
        "undo" => (DecisionRequest::Undo, "undid"),
        _ => return Err(PageError::not_found(format!("There is no action `{action}`."))),
    })
}
