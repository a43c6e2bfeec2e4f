//! Text with references.

use serde::{Deserialize, Serialize};
use synod_spec::{EndpointPart, Template, TemplateSegment};

use super::{Record, fields, words};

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
pub enum SegmentForm {
    AppName,
    Env { name: String, default: Option<String> },
    InstanceId,
    InstancePort { port: String },
    InstanceSlot,
    Literal(String),
    Route { route: String, part: <EndpointPart as Record>::Form },
    Service { service: String, port: String, part: <EndpointPart as Record>::Form },
}

impl Record for TemplateSegment {
    type Form = SegmentForm;

    fn to_form(&self) -> SegmentForm {
        match self.clone() {
            Self::AppName => SegmentForm::AppName,
            Self::Env { name, default } => SegmentForm::Env { name, default },
            Self::InstanceId => SegmentForm::InstanceId,
            Self::InstancePort { port } => SegmentForm::InstancePort { port },
            Self::InstanceSlot => SegmentForm::InstanceSlot,
            Self::Literal(text) => SegmentForm::Literal(text),
            Self::Route { route, part } => SegmentForm::Route { route, part: part.to_form() },
            Self::Service { service, port, part } => {
                SegmentForm::Service { service, port, part: part.to_form() }
            }
        }
    }

    fn from_form(form: SegmentForm) -> Self {
        match form {
            SegmentForm::AppName => Self::AppName,
            SegmentForm::Env { name, default } => Self::Env { name, default },
            SegmentForm::InstanceId => Self::InstanceId,
            SegmentForm::InstancePort { port } => Self::InstancePort { port },
            SegmentForm::InstanceSlot => Self::InstanceSlot,
            SegmentForm::Literal(text) => Self::Literal(text),
            SegmentForm::Route { route, part } => {
                Self::Route { route, part: EndpointPart::from_form(part) }
            }
            SegmentForm::Service { service, port, part } => {
                Self::Service { service, port, part: EndpointPart::from_form(part) }
            }
        }
    }
}
