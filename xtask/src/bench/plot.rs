//! The plot of the performance page: one panel of bars for each line of a table.
//!
//! Invariant: every bar begins at zero, and the bars of a panel have one scale.

use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use super::plan::Table;
use super::results::{Results, summary};
use super::tables::{FOOTNOTE, figure, marked};

/// Sizes in pixels.
const PANEL: (u32, u32) = (440, 112);
const MARGIN: i32 = 14;
const NAMES_WIDTH: i32 = 78;
const BAR: (f64, i32) = (270.0, 17);
const ROW_HEIGHT: i32 = 22;

const PANELS_PER_ROW: usize = 2;
const OURS: RGBColor = RGBColor(0x1f, 0x6f, 0xd0);
const OTHERS: RGBColor = RGBColor(0x9a, 0xa3, 0xad);

/// The medians of `table`, as an SVG file.
///
/// # Errors
/// The library fails.
pub fn svg(table: &Table, results: &Results) -> Result<String, String> {
    let mut text = String::new();
    draw(table, results, &mut text).map_err(|why| format!("can't draw the plot: {why}"))?;
    Ok(text)
}

fn draw(
    table: &Table,
    results: &Results,
    text: &mut String,
) -> Result<(), DrawingAreaErrorKind<std::io::Error>> {
    let rows = table.lines.len().div_ceil(PANELS_PER_ROW);
    let height = PANEL.1 * rows as u32;
    let size = (PANEL.0 * PANELS_PER_ROW as u32, height + ROW_HEIGHT as u32);
    let page = SVGBackend::with_string(text, size).into_drawing_area();
    page.fill(&WHITE)?;
    let font = |size: u32, style: FontStyle| {
        let font = ("sans-serif", size, style).into_font();
        TextStyle::from(font).pos(Pos::new(HPos::Left, VPos::Center))
    };
    let title = font(17, FontStyle::Bold);
    let label = font(16, FontStyle::Normal);
    let (panels, footer) = page.split_vertically(height);
    footer.draw_text(FOOTNOTE, &label, (MARGIN, ROW_HEIGHT / 3))?;
    let panels = panels.split_evenly((rows, PANELS_PER_ROW));
    for (line, panel) in table.lines.iter().zip(panels) {
        panel.draw_text(&line.what, &title, (MARGIN, ROW_HEIGHT))?;
        let bars = table.columns.iter().filter_map(|(name, key)| {
            let of = line.of(key);
            let rounds = results.series(&of);
            let median = summary(&rounds)?.median;
            Some((name, median, marked(figure(&of, median), rounds.len() == 1)))
        });
        let bars: Vec<_> = bars.collect();
        let most = bars
            .iter()
            .map(|bar| bar.1)
            .fold(f64::MIN_POSITIVE, f64::max);
        for (row, (name, median, figure)) in (0..).zip(bars) {
            let left = MARGIN + NAMES_WIDTH;
            let middle = (row + 2) * ROW_HEIGHT + 2;
            let right = left + (median / most * BAR.0).round() as i32;
            let corners = [(left, middle - BAR.1 / 2), (right, middle + BAR.1 / 2)];
            let colour = if row == 0 { OURS } else { OTHERS };
            panel.draw_text(name, &label, (MARGIN, middle))?;
            panel.draw(&Rectangle::new(corners, colour.filled()))?;
            panel.draw_text(&figure, &label, (right + 6, middle))?;
        }
    }
    page.present()
}
