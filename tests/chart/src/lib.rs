//! Helpers for the `chart` suite: render a chart with Helm, and check arguments against a binary.

mod copies;
mod flags;
mod rendered;

pub use copies::ChartCopies;
pub use flags::{Flags, check_arguments};
pub use rendered::{Rendered, container, containers, read_chart_file, strings};
