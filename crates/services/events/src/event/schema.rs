//! The JSON Schema of an event in its structured form.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

use super::CloudEvent;

impl JsonSchema for CloudEvent {
    fn schema_name() -> Cow<'static, str> {
        "CloudEvent".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let text =
            |description: &str| json_schema!({ "type": "string", "description": description });
        json_schema!({
            "description": "An event of CloudEvents 1.0. Any other member is an extension attribute.",
            "type": "object",
            "required": ["specversion", "id", "source", "type"],
            "additionalProperties": true,
            "properties": {
                "specversion": text("Always `1.0`."),
                "id": text("Identifies the event, together with `source`."),
                "source": text("The publisher, as a URI reference."),
                "type": text("The kind of event, such as `order.placed`."),
                "subject": text("The event's stream. Without it, `source` is the stream."),
                "time": text("The time of the event, in RFC 3339 format. Defaults to the time it was \
                     stored."),
                "datacontenttype": text("The media type of the data."),
                "dataschema": text("The URI of the data's schema."),
                "data": { "description": "The data, if it is JSON or text." },
                "data_base64": text("The data, if it is binary."),
                "correlationid": text("Groups events that belong together. It is also a tag."),
                "tags": text("More tags, separated by commas."),
                "notbefore": text("Makes the event a timer: it is appended at this time."),
                "answers": text("The position of the event that this one replies to."),
                "position": text("Set by Synod: the event's position among all events of the app."),
                "revision": text("Set by Synod: the event's place in its stream."),
            },
        })
    }
}
