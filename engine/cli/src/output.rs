//! The output of commands: JSON, tables, and sizes and durations for people.

use std::io::{self, Write};

use clap::ValueEnum;

use crate::error::CliError;

/// An output format.
#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    /// For people.
    Table,
    /// For programs.
    Json,
}

impl Output {
    /// Writes `value` as pretty-printed JSON and a newline, or calls `draw` for a table.
    pub(crate) fn write(
        self,
        out: &mut dyn Write,
        value: &impl serde::Serialize,
        draw: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<(), CliError> {
        match self {
            Self::Json => serde_json::to_writer_pretty(&mut *out, value)
                .map_err(io::Error::from)
                .and_then(|()| writeln!(out)),
            Self::Table => draw(out),
        }
        .map_err(CliError::Output)
    }
}

/// Rows of text below a header. Each column is as wide as its widest cell.
#[derive(Debug)]
pub(super) struct Table {
    /// The cells of each row; the first row is the header.
    rows: Vec<Vec<String>>,
}

impl Table {
    /// A table with this header.
    pub(super) fn new(head: &[&str]) -> Self {
        Self { rows: vec![head.iter().map(ToString::to_string).collect()] }
    }

    /// Adds a row, with one cell per column; an empty cell is shown as a dash.
    pub(super) fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        let shown = |cell: String| if cell.is_empty() { "-".into() } else { cell };
        self.rows.push(cells.into_iter().map(shown).collect());
    }

    /// Adds a last column with a cell for each row, unless all its cells are empty.
    pub(super) fn optional_column(&mut self, head: &str, cells: Vec<Option<String>>) {
        if cells.iter().any(Option::is_some) {
            let cells = cells.into_iter().map(|cell| cell.unwrap_or_else(|| "-".into()));
            for (row, cell) in self.rows.iter_mut().zip([head.to_owned()].into_iter().chain(cells))
            {
                row.push(cell);
            }
        }
    }

    /// Writes the header and the rows, with two spaces between cells.
    pub(super) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let columns = self.rows.first().map_or(0, Vec::len);
        let width = |column: usize| {
            let cells = self.rows.iter().filter_map(|row: &Vec<String>| row.get(column));
            cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
        };
        let widths: Vec<usize> = (0..columns).map(width).collect();
        for row in &self.rows {
            let cells = row.iter().zip(&widths);
            let line: Vec<String> = cells.map(|(cell, &width)| format!("{cell:width$}")).collect();
            writeln!(out, "{}", line.join("  ").trim_end())?;
        }
        Ok(())
    }
}

/// Formats a size in the largest unit that gives at least 1.
pub fn bytes(count: u64) -> String {
    const UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];
    if count < 1024 {
        return format!("{count} B");
    }
    let step = ((count.ilog2() / 10) as usize).min(UNITS.len());
    let units = count as f64 / (1_u64 << (10 * step)) as f64;
    format!("{units:.1} {}", UNITS[step - 1])
}

/// Formats seconds in the two largest units that apply, of hours, minutes and seconds.
pub(super) fn format_duration(seconds: u32) -> String {
    match (seconds / 3600, seconds / 60 % 60, seconds % 60) {
        (0, 0, seconds) => format!("{seconds} s"),
        (0, minutes, seconds) => format!("{minutes} min {seconds} s"),
        (hours, minutes, _) => format!("{hours} h {minutes} min"),
    }
}

/// Formats a latency; empty for 0, which means that there were no commands.
pub(super) fn format_latency(micros: u32) -> String {
    match micros {
        0 => String::new(),
        1..1000 => format!("{micros} us"),
        _ => format!("{:.1} ms", f64::from(micros) / 1e3),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_units_that_fit() {
        let formatted = [0, 1023, 1024, 1536 << 10, 5 << 30, 1 << 40, 3 << 50].map(bytes);
        assert_eq!(
            formatted,
            ["0 B", "1023 B", "1.0 KiB", "1.5 MiB", "5.0 GiB", "1.0 TiB", "3072.0 TiB"]
        );
        assert_eq!([5, 65, 7300].map(format_duration), ["5 s", "1 min 5 s", "2 h 1 min"]);
    }
}
