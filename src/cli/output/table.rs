//! Tables on standard output.
//!
//! Invariant: columns are aligned by characters.

use std::fmt::Write;

/// Formats a table: the first `texts` columns are left-aligned, the rest right-aligned.
pub(crate) fn table<const N: usize>(texts: usize, rows: Vec<[String; N]>) -> String {
    let chars = |cell: &String| cell.chars().count();
    let width = |column: usize| {
        rows.iter()
            .map(|row| chars(&row[column]))
            .max()
            .unwrap_or(0)
    };
    let widths: [usize; N] = std::array::from_fn(width);
    let mut text = String::new();
    for row in &rows {
        let cells = row.iter().zip(widths).enumerate();
        let cells = cells.map(|(column, (cell, width))| match column {
            text if text < texts => format!("{cell:<width$}"),
            _ => format!("{cell:>width$}"),
        });
        let _ = writeln!(text, "{}", cells.collect::<Vec<_>>().join("  ").trim_end());
    }
    text
}
