//! Diagram captions.

/// The text above and below a diagram.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Caption {
    /// The line above the diagram, which names the violation or the run.
    pub title: String,
    /// Lines below the diagram, such as the seed, profile, faults and a summary.
    pub notes: Vec<String>,
    /// The command that replays the run.
    pub replay: Option<String>,
}

impl Caption {
    /// Creates a caption with only a title.
    #[must_use]
    pub fn titled(title: impl Into<String>) -> Self {
        Self { title: title.into(), ..Self::default() }
    }
}
