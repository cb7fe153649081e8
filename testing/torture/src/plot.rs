//! Draws a run over time: acknowledged posts, exact reads, and the faults.
//!
//! Invariant: all three parts share one time axis.

use std::path::Path;

use plotters::coord::Shift;
use plotters::prelude::*;

use crate::analysis::{Analysis, Second};

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
type Drawn = Result<(), Box<dyn std::error::Error>>;

const WIDTH: u32 = 1_000;
/// Height of a curve, and of the row of one kind of fault.
const CURVE_HEIGHT: u32 = 170;
const ROW_HEIGHT: u32 = 18;
/// Room for names at the left, and for the time axis.
const LEFT: u32 = 190;
const BOTTOM: u32 = 40;
const FONT: &str = "sans-serif";
const FONT_SIZE: u32 = 13;

const WRITES: RGBColor = RGBColor(31, 119, 180);
const READS: RGBColor = RGBColor(44, 140, 70);
const FAULTS: RGBColor = RGBColor(200, 60, 50);

/// Writes the plot as SVG.
pub(crate) fn draw(analysis: &Analysis, path: &Path) -> Drawn {
    let rows = analysis.kinds().len() as u32;
    let height = 2 * CURVE_HEIGHT + rows * ROW_HEIGHT + BOTTOM;
    let root = SVGBackend::new(path, (WIDTH, height)).into_drawing_area();
    root.fill(&WHITE)?;
    let (writes, rest) = root.split_vertically(CURVE_HEIGHT);
    let (reads, faults) = rest.split_vertically(CURVE_HEIGHT);
    curve(&writes, analysis, "posts/s", WRITES, |second| second.posts)?;
    curve(&reads, analysis, "exact reads/s", READS, |second| {
        second.exact_reads
    })?;
    rows_of_faults(&faults, analysis)?;
    root.present()?;
    Ok(())
}

/// The end of the time axis, in seconds.
fn end_s(analysis: &Analysis) -> f64 {
    analysis.seconds.len().max(1) as f64
}

fn curve(
    area: &Area<'_>,
    analysis: &Analysis,
    name: &str,
    color: RGBColor,
    value: impl Fn(&Second) -> u64,
) -> Drawn {
    let values: Vec<f64> = analysis.seconds.iter().map(|s| value(s) as f64).collect();
    let top = values.iter().copied().fold(1.0, f64::max) * 1.05;
    let mut chart = ChartBuilder::on(area)
        .margin_top(10)
        .margin_right(15)
        .set_label_area_size(LabelAreaPosition::Left, LEFT)
        .build_cartesian_2d(0.0..end_s(analysis), 0.0..top)?;
    let faults = analysis.faults.iter().map(|fault| {
        let begin = fault.begin_ms as f64 / 1e3;
        let end = fault.end_ms as f64 / 1e3;
        Rectangle::new([(begin, 0.0), (end, top)], FAULTS.mix(0.12).filled())
    });
    chart.draw_series(faults)?;
    chart
        .configure_mesh()
        .disable_x_mesh()
        .x_labels(0)
        .y_labels(5)
        .y_desc(name)
        .light_line_style(TRANSPARENT)
        .bold_line_style(BLACK.mix(0.1))
        .label_style((FONT, FONT_SIZE))
        .y_label_formatter(&|value| format!("{value:.0}"))
        .draw()?;
    let points = (0..).zip(values).map(|(n, value)| (f64::from(n), value));
    chart.draw_series(LineSeries::new(points, color.stroke_width(1)))?;
    Ok(())
}

fn rows_of_faults(area: &Area<'_>, analysis: &Analysis) -> Drawn {
    // Rows are counted from the bottom.
    let kinds: Vec<_> = analysis.kinds().into_keys().rev().collect();
    let mut chart = ChartBuilder::on(area)
        .margin_right(15)
        .set_label_area_size(LabelAreaPosition::Left, LEFT)
        .set_label_area_size(LabelAreaPosition::Bottom, BOTTOM)
        .build_cartesian_2d(0.0..end_s(analysis), 0.0..kinds.len().max(1) as f64)?;
    chart
        .configure_mesh()
        .disable_mesh()
        .y_labels(0)
        .x_desc("seconds")
        .label_style((FONT, FONT_SIZE))
        .x_label_formatter(&|value| format!("{value:.0}"))
        .draw()?;
    let bars = analysis.faults.iter().map(|fault| {
        let row = kinds.iter().position(|kind| *kind == fault.kind);
        let row = row.unwrap_or_default() as f64;
        // A short one must be visible too.
        let begin = fault.begin_ms as f64 / 1e3;
        let end = fault.end_ms as f64 / 1e3;
        let corners = [(begin, row + 0.2), (end.max(begin + 1.0), row + 0.8)];
        Rectangle::new(corners, FAULTS.filled())
    });
    chart.draw_series(bars)?;
    let (_, top) = area.get_base_pixel();
    for (row, kind) in kinds.iter().enumerate() {
        let (_, y) = chart.backend_coord(&(0.0, row as f64 + 0.8));
        let text = Text::new(kind.name(), (10, y - top), (FONT, FONT_SIZE));
        area.draw(&text)?;
    }
    Ok(())
}
