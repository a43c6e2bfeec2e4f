//! The legend of the symbols that a diagram uses.

use super::Symbols;
use crate::event::{DiagramEvent, DiagramEventKind, MessageArrow, MessageOutcome};
use crate::model::DiagramModel;

pub(crate) fn render(model: &DiagramModel<'_>, symbols: Symbols, width: usize) -> String {
    let mut parts: Vec<String> = Vec::new();
    for event in &model.events {
        let part = meaning(event, symbols);
        if !parts.contains(&part) {
            parts.push(part);
        }
    }
    if model.fault_spans.iter().any(|span| span.halts_member) {
        parts.push(format!("{} down or paused", symbols.halted));
    }
    parts.sort_by_key(|part| part.starts_with(symbols.violation));
    let mut out = String::new();
    let mut line = String::new();
    for part in parts {
        if !line.is_empty() && line.chars().count() + 3 + part.chars().count() > width {
            out.push_str(&line);
            out.push('\n');
            line.clear();
        }
        if !line.is_empty() {
            line.push_str("   ");
        }
        line.push_str(&part);
    }
    out + &line + "\n"
}

fn meaning(event: &DiagramEvent<'_>, symbols: Symbols) -> String {
    let Symbols { dash, late, .. } = symbols;
    let mark = symbols.mark(event);
    match event.kind {
        DiagramEventKind::Disk => format!("{mark} disk"),
        DiagramEventKind::Fault { is_end: true } => format!("{mark} a fault ends"),
        DiagramEventKind::Fault { is_end: false } if event.lane.is_none() => {
            format!("{0}{0} network fault", symbols.rule)
        }
        DiagramEventKind::Fault { is_end: false } => match mark {
            mark if mark == symbols.crash => format!("{mark} crash"),
            mark if mark == symbols.pause => format!("{mark} paused"),
            mark => format!("{mark} fault"),
        },
        DiagramEventKind::Invoked => format!("{mark} client request"),
        DiagramEventKind::Message(MessageArrow { outcome: MessageOutcome::Lost(_), .. }) => {
            format!("o{dash}{dash}x lost")
        }
        DiagramEventKind::Message(MessageArrow { outcome: MessageOutcome::InFlight, .. }) => {
            format!("o{dash}{dash}. in flight")
        }
        DiagramEventKind::Message(MessageArrow { is_late: true, .. }) => {
            format!("o{late}{late}> late")
        }
        DiagramEventKind::Message(_) => format!("o{dash}{dash}> delivered"),
        DiagramEventKind::Returned => format!("{mark} response"),
        DiagramEventKind::State => format!("{mark} state"),
        DiagramEventKind::Timer => format!("{mark} timer"),
        DiagramEventKind::Violation => format!("{mark} violation"),
    }
}
