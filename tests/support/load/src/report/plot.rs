//! Renders the timeline of a run as SVG: successes, failures, leaders and marks.

use plotters::coord::Shift;
use plotters::prelude::*;

use super::Report;
use crate::model::{LeaseSummary, Second};

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
type Result<T> = std::result::Result<T, DrawingAreaErrorKind<std::io::Error>>;
/// One layer of a stacked bar chart: its label, its color and its value in one second.
type Layer = (&'static str, RGBColor, fn(&Second) -> u32);

const FONT: (&str, u32) = ("sans-serif", 15);
const PANEL_HEIGHT: u32 = 220;
const LEASE_HEIGHT: u32 = 44;
const TITLE_HEIGHT: u32 = 30;
const LABEL_WIDTH: u32 = 70;

const SUCCESSES: [Layer; 2] = [
    ("writes, deletes", RGBColor(15, 76, 92), |second| second.writes),
    ("reads, lists", RGBColor(143, 184, 201), |second| second.reads),
];
const FAILURES: [Layer; 3] = [
    ("failed", RGBColor(196, 48, 43), |second| second.failed.values().sum()),
    ("retryable", RGBColor(230, 161, 23), |second| second.retryable),
    ("watch breaks", RGBColor(123, 63, 160), |second| second.watch_breaks),
];
const LEADERS: [RGBColor; 2] = [RGBColor(169, 205, 184), RGBColor(214, 232, 221)];

impl Report {
    /// Renders the timeline as SVG.
    pub fn plot(&self) -> Result<String> {
        let mut svg = String::new();
        let height = TITLE_HEIGHT + 2 * PANEL_HEIGHT + LEASE_HEIGHT * self.leases.len() as u32;
        self.draw(&SVGBackend::with_string(&mut svg, (1000, height)).into_drawing_area())?;
        Ok(svg)
    }

    fn draw(&self, root: &Area<'_>) -> Result<()> {
        root.fill(&WHITE)?;
        let title = format!(
            "{} requests, {} failed, {} retryable, {} writes lost, {} events missed",
            self.succeeded() + self.failed(),
            self.failed(),
            self.retryable(),
            self.writes.lost.len(),
            self.watches.missed.len()
        );
        let (successes, rest) = root.titled(&title, ("sans-serif", 20))?.split_vertically(PANEL_HEIGHT);
        let (failures, leases) = rest.split_vertically(PANEL_HEIGHT);
        self.draw_bars(&successes, "successes per second", &SUCCESSES)?;
        self.draw_bars(&failures, "failures per second", &FAILURES)?;
        for (area, lease) in leases.split_evenly((self.leases.len().max(1), 1)).iter().zip(&self.leases) {
            self.draw_lease(area, lease)?;
        }
        root.present()
    }

    fn draw_bars(&self, area: &Area<'_>, label: &str, layers: &[Layer]) -> Result<()> {
        let stacked = |layers: &[Layer], second: &Second| {
            f64::from(layers.iter().map(|(_, _, value)| value(second)).sum::<u32>())
        };
        // The minimum keeps a single failure from filling the panel. The factor leaves space for
        // labels.
        let top = 1.5 * self.timeline.iter().map(|second| stacked(layers, second)).fold(5.0, f64::max);

        let mut chart = ChartBuilder::on(area)
            .margin(8)
            .margin_right(20)
            .x_label_area_size(36)
            .y_label_area_size(LABEL_WIDTH)
            .build_cartesian_2d(0.0..self.seconds.max(1.0), 0.0..top)?;
        chart
            .configure_mesh()
            .disable_mesh()
            .label_style(FONT)
            .x_desc("seconds")
            .y_desc(label)
            .y_labels(5)
            .y_label_formatter(&|count| format!("{count:.0}"))
            .draw()?;

        for (index, &(name, color, _)) in layers.iter().enumerate() {
            let bars = self.timeline.iter().enumerate().filter_map(|(x, second)| {
                let (low, high) = (stacked(&layers[..index], second), stacked(&layers[..=index], second));
                let corners = [(x as f64 + 0.05, low), (x as f64 + 0.95, high)];
                (high > low).then(|| Rectangle::new(corners, color.filled()))
            });
            chart
                .draw_series(bars)?
                .label(name)
                .legend(move |(x, y)| Rectangle::new([(x, y - 5), (x + 10, y + 5)], color.filled()));
        }

        // Labels rotate through three rows, so that close marks stay readable.
        for (mark, row) in self.marks.iter().zip([1.0, 0.9, 0.8].into_iter().cycle()) {
            chart.plotting_area().draw(&PathElement::new([(mark.at, 0.0), (mark.at, top)], BLACK))?;
            let text = Text::new(mark.text.clone(), (4, 0), FONT);
            chart.plotting_area().draw(&(EmptyElement::at((mark.at, top * row)) + text))?;
        }

        chart.configure_series_labels().position(SeriesLabelPosition::UpperRight).label_font(FONT).draw()
    }

    fn draw_lease(&self, area: &Area<'_>, lease: &LeaseSummary) -> Result<()> {
        let mut chart = ChartBuilder::on(area)
            .caption(format!("leader of {}", lease.name), FONT)
            .margin_left(LABEL_WIDTH + 8)
            .margin_right(20)
            .build_cartesian_2d(0.0..self.seconds.max(1.0), 0.0..1.0)?;
        let ends = lease.tenures.iter().skip(1).map(|next| next.from).chain([self.seconds]);
        let held = lease.tenures.iter().zip(ends).filter(|(tenure, _)| !tenure.holder.is_empty());
        for ((tenure, until), color) in held.zip(LEADERS.iter().cycle()) {
            // client-go's identity is the hostname and a random suffix.
            let host = tenure.holder.rsplit_once('_').map_or(&*tenure.holder, |(host, _)| host);
            chart.draw_series([Rectangle::new([(tenure.from, 0.0), (until, 1.0)], color.filled())])?;
            chart.draw_series([Text::new(host.to_owned(), (tenure.from, 0.8), FONT)])?;
        }
        Ok(())
    }
}
