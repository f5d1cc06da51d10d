//! Compares the CPU and memory use of idle control planes on one machine with and without
//! supervisors, and measures hibernation.

mod results;
mod sides;
mod tables;
mod wake;

use std::time::Duration;

use anyhow::{Context as _, Result};

use self::results::{Results, Run};
use crate::page::Page;
use crate::timeout::with_timeout;
use crate::{files, machine};

const RESULTS: &str = "idle.json";
/// Timeout for a start, or for falling asleep, on two busy cores.
const TIMEOUT: Duration = Duration::from_secs(180);

/// Options of the idle benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Parts to measure. Other parts keep their saved results
    #[arg(long, value_delimiter = ',', default_value = "single,ha,wake")]
    parts: Vec<Part>,
    /// Number of measurements of each side
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Time between the last start and the first measurement
    #[arg(long, default_value = "5m", value_name = "DURATION", value_parser = humantime::parse_duration)]
    settle_time: Duration,
    /// Duration of one measurement. The default rounds add up to the 2 minutes between forced
    /// garbage collections in Go
    #[arg(long, default_value = "24s", value_name = "DURATION", value_parser = humantime::parse_duration)]
    round_time: Duration,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Part {
    /// One replica of each component, also asleep and with the small preset
    Single,
    /// Highly available
    Ha,
    /// The time to wake
    Wake,
}

impl Part {
    /// The duration with the default options on two cores.
    fn typical_duration(self) -> Duration {
        Duration::from_secs(match self {
            Self::Single => 520,
            Self::Ha => 480,
            Self::Wake => 200,
        })
    }
}

/// Runs the benchmark. Publishes the results after each part.
pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    let file = files::path(RESULTS);
    let mut results = files::read_json(&file)?;
    let measure = async {
        for part in &arguments.parts {
            let measured = measure_part(*part, arguments, &mut results).await;
            measured.with_context(|| format!("part {part:?}"))?;
            files::write_json(&file, &results)?;
            tables::of(&results).render()?;
        }
        Ok(())
    };
    let typical: Duration = arguments.parts.iter().map(|part| part.typical_duration()).sum();
    let waits = (arguments.settle_time + arguments.round_time * arguments.rounds) * 3;
    with_timeout(typical, typical * 3 + waits, measure).await
}

async fn measure_part(part: Part, arguments: &Arguments, results: &mut Results) -> Result<()> {
    match part {
        Part::Single => results.single = Some(describe(arguments, Box::pin(sides::single(arguments)).await?)),
        Part::Ha => results.highly_available = Some(describe(arguments, sides::ha(arguments).await?)),
        Part::Wake => results.wake = Some(describe(arguments, wake::measure(arguments.rounds).await?)),
    }
    Ok(())
}

fn describe<T>(arguments: &Arguments, measured: T) -> Run<T> {
    Run {
        day: machine::today(),
        machine: machine::describe(),
        rounds: arguments.rounds,
        settle_seconds: arguments.settle_time.as_secs(),
        round_seconds: arguments.round_time.as_secs(),
        measured,
    }
}

/// Returns the tables of the saved results.
pub(crate) fn saved_page() -> Result<Page> {
    Ok(tables::of(&files::read_json(&files::path(RESULTS))?))
}
