//! The chart of the billing benchmark: a panel for each figure, by the number of readings a month.
//!
//! Invariant: both axes are logarithmic, and a crossing is marked only between two measured sizes.

use plotters::coord::Shift;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use super::plan::{Chart, Panel};
use super::results::{Results, summary};
use super::tables::{FOOTNOTE, figure, is_rate, marked};

/// Sizes in pixels.
const PANEL: (u32, u32) = (300, 230);
const MARGIN: i32 = 14;
const ROW_HEIGHT: i32 = 18;
const LABEL_OFFSET: i32 = 15;
/// Where the smallest and the largest size are, and the least and the greatest value.
const X_RANGE: (i32, i32) = (42, 258);
const Y_RANGE: (i32, i32) = (170, 74);
const AXIS_Y: i32 = 198;

const PANELS_PER_ROW: usize = 3;
/// A panel spans at least this factor, so that small differences look small.
const VALUE_SPAN_MIN: f64 = 10.0;
const COLOURS: [RGBColor; 2] = [RGBColor(0x1f, 0x6f, 0xd0), RGBColor(0xb8, 0x53, 0x00)];
const GREY: RGBColor = RGBColor(0x57, 0x60, 0x6a);
const GRID: RGBColor = RGBColor(0xd8, 0xde, 0xe4);

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
type Drawn = Result<(), DrawingAreaErrorKind<std::io::Error>>;

/// A size, with the figures of both contenders.
#[derive(Debug, Clone, Copy)]
struct Point {
    readings: f64,
    values: [f64; 2],
    /// Whether the figures rest on a single round.
    is_single: bool,
}

/// A logarithmic axis.
struct Axis {
    values: (f64, f64),
    pixels: (i32, i32),
}

impl Axis {
    /// Centres the values in a range that spans at least the factor `span_min`.
    fn new(values: impl Iterator<Item = f64> + Clone, span_min: f64, pixels: (i32, i32)) -> Self {
        let least = values.clone().fold(f64::INFINITY, f64::min);
        let greatest = values.fold(0.0, f64::max);
        let padding = (span_min * least / greatest).max(1.0).sqrt();
        let values = (least / padding, greatest * padding);
        Self { values, pixels }
    }

    fn pixel(&self, value: f64) -> i32 {
        let share = (value / self.values.0).ln() / (self.values.1 / self.values.0).ln();
        self.pixels.0 + (share * f64::from(self.pixels.1 - self.pixels.0)).round() as i32
    }
}

/// The chart as an SVG file. It has a white background, so that a dark page can show it too.
///
/// # Errors
/// The library fails.
pub fn svg(chart: &Chart, results: &Results) -> Result<String, String> {
    let mut text = String::new();
    draw(chart, results, &mut text).map_err(|why| format!("can't draw the chart: {why}"))?;
    Ok(text)
}

/// The sizes at which both contenders have the panel's figure.
fn points(chart: &Chart, panel: &Panel, results: &Results) -> Vec<Point> {
    let [(_, ours), (_, peer)] = &chart.contenders;
    let point = |work: &String| {
        let series = |key: &str, field: &str| results.series(&format!("{work}/{key} {field}"));
        let median = |key: &str, field: &str| {
            Some(summary(&series(key, field))?.median).filter(|median| *median > 0.0)
        };
        Some(Point {
            readings: median(ours, "readings")?,
            values: [median(ours, &panel.field)?, median(peer, &panel.field)?],
            is_single: series(ours, &panel.field).len() == 1,
        })
    };
    chart.works.iter().filter_map(point).collect()
}

/// Where the straight lines between two sizes cross.
fn crossing(left: Point, right: Point) -> Option<Point> {
    let [before, after] = [left, right].map(|point| (point.values[0] / point.values[1]).ln());
    let share = before / (before - after);
    let between = |left: f64, right: f64| left * (right / left).powf(share);
    (before * after < 0.0).then(|| Point {
        readings: between(left.readings, right.readings),
        values: [between(left.values[0], right.values[0]); 2],
        is_single: left.is_single || right.is_single,
    })
}

/// A number of readings with one significant digit, because a crossing is only interpolated.
fn size(readings: f64) -> String {
    let unit = 10_f64.powf(readings.log10().floor());
    match (readings / unit).round() * unit {
        rounded @ 1e6.. => format!("{:.0}M", rounded / 1e6),
        rounded => format!("{:.0}k", rounded / 1e3),
    }
}

fn font(colour: &RGBColor, style: FontStyle, anchor: HPos) -> TextStyle<'static> {
    let font = ("sans-serif", 16, style).into_font();
    font.color(colour).pos(Pos::new(anchor, VPos::Center))
}

fn draw(chart: &Chart, results: &Results, text: &mut String) -> Drawn {
    // The legend takes the place after the last panel.
    let rows = (chart.panels.len() + 1).div_ceil(PANELS_PER_ROW);
    let size = (PANEL.0 * PANELS_PER_ROW as u32, PANEL.1 * rows as u32);
    let page = SVGBackend::with_string(text, size).into_drawing_area();
    page.fill(&WHITE)?;
    let areas = page.split_evenly((rows, PANELS_PER_ROW));
    for (panel, area) in chart.panels.iter().zip(&areas) {
        draw_panel(area, panel, &points(chart, panel, results))?;
    }
    draw_legend(&areas[chart.panels.len()], chart)?;
    page.present()
}

fn draw_legend(area: &Area<'_>, chart: &Chart) -> Drawn {
    let row = |number: i32| Y_RANGE.1 + number * (ROW_HEIGHT + 6);
    let left = X_RANGE.0;
    let text_left = X_RANGE.0 + 36;
    for (number, ((name, _), colour)) in (0..).zip(chart.contenders.iter().zip(&COLOURS)) {
        let line = [(left, row(number)), (left + 26, row(number))];
        area.draw(&PathElement::new(line, colour.stroke_width(3)))?;
        let style = font(colour, FontStyle::Bold, HPos::Left);
        area.draw_text(name, &style, (text_left, row(number)))?;
    }
    let style = font(&GREY, FontStyle::Normal, HPos::Left);
    area.draw(&Circle::new((left + 13, row(2)), 6, BLACK.stroke_width(2)))?;
    area.draw_text("crossing, interpolated", &style, (text_left, row(2)))?;
    area.draw_text("Horizontal: readings a month.", &style, (left, row(3)))?;
    area.draw_text("Both axes are logarithmic.", &style, (left, row(4)))?;
    area.draw_text(FOOTNOTE, &style, (left, row(5)))
}

fn draw_panel(area: &Area<'_>, panel: &Panel, points: &[Point]) -> Drawn {
    let title = font(&BLACK, FontStyle::Bold, HPos::Left);
    area.draw_text(&panel.what, &title, (MARGIN, ROW_HEIGHT))?;
    let crossings = points.windows(2).filter_map(|it| crossing(it[0], it[1]));
    let crossings: Vec<Point> = crossings.collect();
    let sizes: Vec<String> = crossings.iter().map(|it| size(it.readings)).collect();
    let mut note = match points {
        [] => "not measured",
        _ if is_rate(&panel.field) => "more is better",
        _ => "less is better",
    }
    .to_owned();
    if !sizes.is_empty() {
        note += &format!("; crossing near {}", sizes.join(", "));
    }
    let style = font(&GREY, FontStyle::Normal, HPos::Left);
    area.draw_text(&note, &style, (MARGIN, 2 * ROW_HEIGHT))?;

    let x = Axis::new(points.iter().map(|it| it.readings), 2.0, X_RANGE);
    let values = points.iter().flat_map(|it| it.values);
    let y = Axis::new(values, VALUE_SPAN_MIN, Y_RANGE);
    let place = |point: &Point, side: usize| (x.pixel(point.readings), y.pixel(point.values[side]));
    let axis = [(MARGIN, AXIS_Y), (PANEL.0 as i32 - MARGIN, AXIS_Y)];
    area.draw(&PathElement::new(axis, GRID))?;
    for point in points {
        let middle = x.pixel(point.readings);
        let tick = [(middle, AXIS_Y - 4), (middle, AXIS_Y + 4)];
        area.draw(&PathElement::new(tick, GREY))?;
        let style = font(&GREY, FontStyle::Normal, HPos::Center);
        let label = marked(size(point.readings), point.is_single);
        area.draw_text(&label, &style, (middle, AXIS_Y + MARGIN))?;
    }
    for (side, colour) in COLOURS.iter().enumerate() {
        let line: Vec<_> = points.iter().map(|point| place(point, side)).collect();
        area.draw(&PathElement::new(line, colour.stroke_width(2)))?;
        for point in points {
            let (middle, height) = place(point, side);
            area.draw(&Circle::new((middle, height), 3, colour.filled()))?;
            // The greater figure is written above its point, and the other below.
            let is_above = (point.values[0] > point.values[1]) == (side == 0);
            let offset = if is_above { -1 } else { 1 } * LABEL_OFFSET;
            let label = figure(&panel.field, point.values[side]);
            let style = font(colour, FontStyle::Normal, HPos::Center);
            area.draw_text(&label, &style, (middle, height + offset))?;
        }
    }
    let ring = |point| Circle::new(place(point, 0), 6, BLACK.stroke_width(2));
    crossings.iter().try_for_each(|it| area.draw(&ring(it)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::bench::plan::Plan;

    /// The plan's chart, with these seconds of Headcount's and PostgreSQL's closings.
    fn with_closings(seconds: &[[f64; 2]]) -> String {
        let chart = Plan::read().expect("a plan").chart;
        let mut results = Results::default();
        for ((work, readings), seconds) in chart.works.iter().zip([1e5, 1e6, 1e7]).zip(seconds) {
            for ((_, key), seconds) in chart.contenders.iter().zip(seconds) {
                let result = json!({"readings": readings, "closing_seconds": seconds});
                results.add(&format!("{work}/{key}"), 1, result);
            }
        }
        svg(&chart, &results).expect("a chart")
    }

    #[test]
    fn a_crossing_is_interpolated_on_logarithmic_axes() {
        let text = with_closings(&[[2.0, 0.1], [4.0, 2.0], [10.0, 20.0]]);
        assert!(text.contains("less is better; crossing near 3M"), "{text}");
    }

    #[test]
    fn a_crossing_is_not_extrapolated() {
        let text = with_closings(&[[2.0, 0.1], [4.0, 2.0], [11.0, 10.0]]);
        assert!(text.contains("11 s") && !text.contains("near"), "{text}");
    }

    #[test]
    fn a_size_with_a_single_round_is_marked() {
        let text = with_closings(&[[2.0, 0.1]]);
        assert!(text.contains("100k †"), "{text}");
    }

    #[test]
    fn a_panel_without_results_says_so() {
        let unmeasured = |seconds| with_closings(seconds).matches("not measured").count();
        assert_eq!(unmeasured(&[]), unmeasured(&[[1.0, 1.0]]) + 1);
    }

    #[test]
    fn the_table_has_every_figure_of_the_chart() {
        let plan = Plan::read().expect("a plan");
        let lines = &plan.table("billing").expect("a table").lines;
        for work in &plan.chart.works {
            for panel in &plan.chart.panels {
                let of = format!("{work}/* {}", panel.field);
                assert!(lines.iter().any(|line| line.of("*") == of), "{of}");
            }
        }
    }

    #[test]
    fn a_size_has_one_significant_digit() {
        assert_eq!(
            [1e5, 3.4e5, 9.7e5, 1e7].map(size),
            ["100k", "300k", "1M", "10M"]
        );
    }
}
