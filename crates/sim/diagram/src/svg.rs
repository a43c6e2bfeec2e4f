//! The diagram as SVG: lifelines, messages slanted from their sending to their end.
//!
//! The file stands alone: no script, no font, no sheet from outside. Colours are those of Okabe and
//! Ito, which people with any kind of colour vision tell apart, and none of them says anything alone:
//! what is lost ends in a cross, what is late is dotted, the violation is framed. A reader in a dark
//! room gets a dark picture.

mod draw;
mod layout;

use crate::Caption;
use crate::model::DiagramModel;

use draw::SvgWriter;
use layout::SvgLayout;

pub(crate) fn draw(model: &DiagramModel<'_>, caption: &Caption) -> String {
    let layout = SvgLayout::new(model, caption);
    SvgWriter::new(model, &layout).draw(caption)
}
