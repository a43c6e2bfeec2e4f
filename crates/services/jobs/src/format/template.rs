//! The serialization of templates.

use serde::{Deserialize, Serialize};
use synod_spec::{EndpointPart, Template, TemplateSegment};

use super::{HasRepr, fields, words};

fields!(Template {
    segments: Vec<TemplateSegment>,
});

words!(EndpointPart {
    Host = "host",
    Port = "port",
    Url = "url",
});

/// A part of a template.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Segment"))]
#[serde(rename_all = "kebab-case")]
pub enum SegmentRepr {
    AppName,
    Config { name: String, key: String },
    Env { name: String, default: Option<String> },
    InstanceFiles,
    InstanceId,
    InstancePort { port: String },
    InstanceSlot,
    Literal(String),
    Route { route: String, part: <EndpointPart as HasRepr>::Repr },
    Secret { name: String, previous: bool },
    Service { service: String, port: String, part: <EndpointPart as HasRepr>::Repr },
}

impl HasRepr for TemplateSegment {
    type Repr = SegmentRepr;

    fn to_repr(&self) -> SegmentRepr {
        match self.clone() {
            Self::AppName => SegmentRepr::AppName,
            Self::Config { name, key } => SegmentRepr::Config { name, key },
            Self::Env { name, default } => SegmentRepr::Env { name, default },
            Self::InstanceFiles => SegmentRepr::InstanceFiles,
            Self::InstanceId => SegmentRepr::InstanceId,
            Self::InstancePort { port } => SegmentRepr::InstancePort { port },
            Self::InstanceSlot => SegmentRepr::InstanceSlot,
            Self::Literal(text) => SegmentRepr::Literal(text),
            Self::Route { route, part } => SegmentRepr::Route { route, part: part.to_repr() },
            Self::Secret { name, previous } => SegmentRepr::Secret { name, previous },
            Self::Service { service, port, part } => {
                SegmentRepr::Service { service, port, part: part.to_repr() }
            }
        }
    }

    fn from_repr(repr: SegmentRepr) -> Self {
        match repr {
            SegmentRepr::AppName => Self::AppName,
            SegmentRepr::Config { name, key } => Self::Config { name, key },
            SegmentRepr::Env { name, default } => Self::Env { name, default },
            SegmentRepr::InstanceFiles => Self::InstanceFiles,
            SegmentRepr::InstanceId => Self::InstanceId,
            SegmentRepr::InstancePort { port } => Self::InstancePort { port },
            SegmentRepr::InstanceSlot => Self::InstanceSlot,
            SegmentRepr::Literal(text) => Self::Literal(text),
            SegmentRepr::Route { route, part } => {
                Self::Route { route, part: EndpointPart::from_repr(part) }
            }
            SegmentRepr::Secret { name, previous } => Self::Secret { name, previous },
            SegmentRepr::Service { service, port, part } => {
                Self::Service { service, port, part: EndpointPart::from_repr(part) }
            }
        }
    }
}
