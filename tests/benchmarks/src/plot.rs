//! Dot plots and plots over time. Rendering needs the feature `plots`.
#![cfg_attr(not(feature = "plots"), allow(dead_code, reason = "only the renderer reads the rows"))]

use anyhow::Result;

use crate::sample::Sample;

/// The rows for one measured quantity.
pub(crate) struct Group<'a> {
    /// The name of the quantity.
    pub(crate) text: &'a str,
    pub(crate) rows: Vec<Row<'a>>,
}

/// The measurements of one side.
pub(crate) struct Row<'a> {
    label: &'a str,
    sample: &'a Sample,
    rgb: (u8, u8, u8),
}

impl<'a> Row<'a> {
    /// Returns a row for the baseline.
    pub(crate) fn baseline(label: &'a str, sample: &'a Sample) -> Self {
        Self { label, sample, rgb: (120, 125, 134) }
    }

    /// Returns a row for Pilothouse.
    pub(crate) fn pilothouse(sample: &'a Sample) -> Self {
        Self { label: "Pilothouse", sample, rgb: (15, 76, 92) }
    }
}

#[cfg(not(feature = "plots"))]
pub(crate) fn dots(_axis: &str, _title: &str, _groups: &[Group<'_>]) -> Result<String> {
    anyhow::bail!("this build lacks the feature `plots`; run `cargo xtask bench`")
}

/// Renders the groups as SVG. `axis` describes the horizontal axis.
#[cfg(feature = "plots")]
pub(crate) fn dots(axis: &str, title: &str, groups: &[Group<'_>]) -> Result<String> {
    use plotters::prelude::*;
    use plotters::style::text_anchor::{HPos, Pos, VPos};

    const FONT: (&str, u32) = ("sans-serif", 16);
    const ROW_HEIGHT: u32 = 36;

    let rows = || groups.iter().flat_map(|group| &group.rows);
    let count = rows().count().max(1) as u32;
    let max = rows().map(|row| row.sample.max()).fold(1.0, f64::max);
    let mut svg = String::new();
    {
        let root = SVGBackend::with_string(&mut svg, (860, 100 + ROW_HEIGHT * count)).into_drawing_area();
        root.fill(&WHITE)?;
        let mut chart = ChartBuilder::on(&root.titled(title, ("sans-serif", 20))?)
            .margin(14)
            .margin_left(350)
            .x_label_area_size(44)
            .build_cartesian_2d(0.0..max * 1.05, -f64::from(count)..0.0)?;
        let mut mesh = chart.configure_mesh();
        mesh.disable_y_mesh().max_light_lines(0).label_style(FONT).x_desc(axis).draw()?;
        let mut y = -0.5;
        for group in groups {
            let middle = y - (group.rows.len() as f64 - 1.0) / 2.0;
            let style = TextStyle::from(FONT).pos(Pos::new(HPos::Left, VPos::Center));
            root.draw_text(group.text, &style, (12, chart.backend_coord(&(0.0, middle)).1))?;
            for row in &group.rows {
                let color = RGBColor(row.rgb.0, row.rgb.1, row.rgb.2);
                let style = FONT.into_font().color(&color).pos(Pos::new(HPos::Right, VPos::Center));
                let (left, top) = chart.backend_coord(&(0.0, y));
                root.draw_text(row.label, &style, (left - 12, top))?;
                chart.draw_series(
                    row.sample.0.iter().map(|x| Circle::new((*x, y), 5, color.mix(0.45).filled())),
                )?;
                let median = [(row.sample.median(), y - 0.35), (row.sample.median(), y + 0.35)];
                chart.draw_series([PathElement::new(median, color.stroke_width(3))])?;
                y -= 1.0;
            }
        }
        root.present()?;
    }
    Ok(svg)
}

/// One of several small plots.
pub(crate) struct Panel {
    pub(crate) title: String,
    pub(crate) lines: Vec<Vec<(f64, f64)>>,
}

#[cfg(not(feature = "plots"))]
pub(crate) fn lines(axis: &str, _panels: &[Panel]) -> Result<String> {
    dots(axis, "", &[])
}

/// Renders the panels as SVG, in two columns. `axis` describes the horizontal axis.
#[cfg(feature = "plots")]
pub(crate) fn lines(axis: &str, panels: &[Panel]) -> Result<String> {
    use plotters::prelude::*;

    const COLORS: [RGBColor; 3] = [RGBColor(15, 76, 92), RGBColor(227, 100, 20), RGBColor(120, 125, 134)];

    let (rows, mut svg) = (panels.len().div_ceil(2).max(1), String::new());
    {
        let root = SVGBackend::with_string(&mut svg, (860, 160 * rows as u32)).into_drawing_area();
        root.fill(&WHITE)?;
        for (area, panel) in root.split_evenly((rows, 2)).iter().zip(panels) {
            let (right, top) =
                panel.lines.iter().flatten().fold((1.0, 1.0), |max, (x, y)| (x.max(max.0), y.max(max.1)));
            let mut chart = ChartBuilder::on(area)
                .caption(&panel.title, ("sans-serif", 16))
                .margin(8)
                .x_label_area_size(32)
                .y_label_area_size(40)
                .build_cartesian_2d(0.0..right, 0.0..top * 1.1)?;
            chart.configure_mesh().max_light_lines(0).y_labels(5).x_desc(axis).draw()?;
            let lines = panel.lines.iter().zip(COLORS.iter().cycle());
            chart.draw_series(lines.map(|(line, color)| PathElement::new(line.clone(), color)))?;
        }
        root.present()?;
    }
    Ok(svg)
}

#[cfg(all(test, feature = "plots"))]
mod tests {
    use super::*;

    #[test]
    fn draws_one_dot_per_measurement() {
        let (baseline, pilothouse) = (Sample(vec![17.2, 18.4, 15.0]), Sample(vec![1.8, 2.0]));
        let group = |text| Group {
            text,
            rows: vec![Row::baseline("plain Pods", &baseline), Row::pilothouse(&pilothouse)],
        };
        let svg =
            dots("seconds", "Pauses", &[group("API servers rolled, many watches"), group("etcd rolled")])
                .unwrap();
        assert_eq!(svg.matches("<circle").count(), 10);
        assert!(svg.contains("etcd rolled") && svg.contains("plain Pods"));
    }
}
