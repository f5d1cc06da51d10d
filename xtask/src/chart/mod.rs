//! `cargo xtask chart`: generates files from the chart's values.yaml, and checks the charts without
//! a cluster. Helm, its plugins and all schemas come from pinned Go modules.

mod annotated;
mod checks;
pub(crate) mod configuration;
mod definitions;
mod files;
mod openapi;
mod schema;
mod table;
mod unused;

use anyhow::Result;
pub(crate) use checks::check;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Generate values.schema.json, docs/reference/values.md, reserved-flags.json and the fleet's sizes.
    Generate,
    /// Check the generated files, lint the charts, run their unit tests and validate their objects.
    Check,
}

pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    match arguments.action {
        Action::Generate => {
            for generated in files::generated()? {
                generated.write()?;
            }
            Ok(())
        }
        Action::Check => check(),
    }
}
