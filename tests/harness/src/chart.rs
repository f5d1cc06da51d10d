//! Helpers for the `chart` suite: render a chart with Helm, and check arguments against a binary.

mod copies;
mod processes;
mod rendered;

pub use copies::ChartCopies;
pub use processes::{Process, dry_run};
pub use rendered::{Rendered, container, containers, read_chart_file, strings};
