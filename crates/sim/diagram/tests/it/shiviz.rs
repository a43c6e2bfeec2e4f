//! The log with vector clocks.

use synod_diagram::{Diagram, EventSelection};

use crate::trace_builder::TraceBuilder;

#[test]
fn message_carries_sender_clock() {
    let mut builder = TraceBuilder::new(2, 0);
    let timer = builder.timer(1_000, 1, "election timeout");
    let sent = builder.send(1_000, timer, (1, 2), "vote t1?");
    builder.timer(1_200, 2, "heartbeat");
    let delivered = builder.deliver(1_500, sent);
    builder.state(1_500, 2, delivered, "term 1 vote n1");
    let log = Diagram::new(&builder.trace, EventSelection::All).shiviz();
    assert_eq!(
        log,
        "election timeout (0.001000 s)\nn1 {\"n1\":1}\n\
         sends to n2: vote t1? (0.001000 s)\nn1 {\"n1\":2}\n\
         heartbeat (0.001200 s)\nn2 {\"n2\":1}\n\
         gets from n1: vote t1? (0.001500 s)\nn2 {\"n1\":2,\"n2\":2}\n\
         term 1 vote n1 (0.001500 s)\nn2 {\"n1\":2,\"n2\":3}\n"
    );
}
