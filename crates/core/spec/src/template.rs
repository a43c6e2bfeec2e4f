//! Text with typed references, such as `${service.api.url}`.

use std::fmt;

/// Text with references that are filled in when an instance starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Template {
    pub segments: Vec<TemplateSegment>,
}

impl Template {
    /// Creates a template without references.
    #[must_use]
    pub fn literal(text: &str) -> Self {
        let mut template = Self::default();
        template.push_literal(text);
        template
    }

    /// Returns the text, if it has no references.
    #[must_use]
    pub fn as_literal(&self) -> Option<&str> {
        match self.segments.as_slice() {
            [] => Some(""),
            [TemplateSegment::Literal(text)] => Some(text),
            _ => None,
        }
    }

    /// Appends text. Adjacent literals are merged, so that equal texts give equal templates.
    pub fn push_literal(&mut self, text: &str) {
        match self.segments.last_mut() {
            _ if text.is_empty() => {}
            Some(TemplateSegment::Literal(last)) => last.push_str(text),
            _ => self.segments.push(TemplateSegment::Literal(text.to_owned())),
        }
    }
}

/// Formats the template in manifest syntax, with literals escaped.
impl fmt::Display for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut literal = String::new();
        for segment in &self.segments {
            if let TemplateSegment::Literal(text) = segment {
                literal.push_str(text);
                continue;
            }
            write_escaped(f, &literal, true)?;
            literal.clear();
            write!(f, "{segment}")?;
        }
        write_escaped(f, &literal, false)
    }
}

/// Doubles each `$` that precedes a `{`, or the `${` of a following reference.
fn write_escaped(f: &mut fmt::Formatter<'_>, text: &str, reference_next: bool) -> fmt::Result {
    let mut rest = text;
    while let Some(index) = rest.find('$') {
        let count = rest[index..].bytes().take_while(|byte| *byte == b'$').count();
        let (dollars, after) = rest.split_at(index + count);
        let brace_next = if after.is_empty() { reference_next } else { after.starts_with('{') };
        f.write_str(dollars)?;
        f.write_str(&dollars[dollars.len() - if brace_next { count } else { 0 }..])?;
        rest = after;
    }
    f.write_str(rest)
}

/// A part of a template. `${vars.x}` has no variant, because the parser substitutes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TemplateSegment {
    AppName,
    /// `${config.<name>}` or `${config.<name>.<key>}`: a configuration, or a value in it.
    Config {
        name: String,
        /// A dotted path. It is empty for the whole document.
        key: String,
    },
    /// `${env.NAME}` or `${env.NAME:-default}`: a variable of the caller's environment.
    Env {
        name: String,
        /// The value to use if the variable is unset or empty.
        default: Option<String>,
    },
    /// `${instance.files}`: the directory `$SYNOD_FILES`.
    InstanceFiles,
    InstanceId,
    /// `${instance.port}` or `${instance.port.<name>}`: the instance's own port.
    InstancePort {
        port: String,
    },
    /// `${instance.slot}`, from 0.
    InstanceSlot,
    Literal(String),
    /// `${route.<name>.url|host|port}`: a stable loopback address of the route.
    Route {
        route: String,
        part: EndpointPart,
    },
    /// `${secret.<name>}` or `${secret.<name>.previous}`.
    Secret {
        name: String,
        /// Selects the value before the rotation in progress. It is empty outside a rotation.
        previous: bool,
    },
    /// `${service.<name>.url|host|port}` or `${service.<name>.<port>.url|host|port}`: a stable
    /// loopback address, balanced over the service's ready instances.
    Service {
        service: String,
        port: String,
        part: EndpointPart,
    },
}

/// Formats a reference in manifest syntax. Literals are not escaped.
impl fmt::Display for TemplateSegment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AppName => f.write_str("${app.name}"),
            Self::Config { name, key } if key.is_empty() => write!(f, "${{config.{name}}}"),
            Self::Config { name, key } => write!(f, "${{config.{name}.{key}}}"),
            Self::Env { name, default: None } => write!(f, "${{env.{name}}}"),
            Self::Env { name, default: Some(default) } => write!(f, "${{env.{name}:-{default}}}"),
            Self::InstanceFiles => f.write_str("${instance.files}"),
            Self::InstanceId => f.write_str("${instance.id}"),
            Self::InstancePort { port } => write!(f, "${{instance.port.{port}}}"),
            Self::InstanceSlot => f.write_str("${instance.slot}"),
            Self::Literal(text) => f.write_str(text),
            Self::Route { route, part } => write!(f, "${{route.{route}.{part}}}"),
            Self::Secret { name, previous: false } => write!(f, "${{secret.{name}}}"),
            Self::Secret { name, previous: true } => write!(f, "${{secret.{name}.previous}}"),
            Self::Service { service, port, part } => {
                write!(f, "${{service.{service}.{port}.{part}}}")
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndpointPart {
    /// The host, always an IP address.
    Host,
    Port,
    /// Scheme, host and port; for a route also its path.
    Url,
}

impl fmt::Display for EndpointPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Host => "host",
            Self::Port => "port",
            Self::Url => "url",
        })
    }
}
