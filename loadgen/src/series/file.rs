//! The formats of `--series`. A file is valid after each interval, so a run may be interrupted.

use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::path::PathBuf;
use std::str::FromStr;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use hdrhistogram::Histogram;
use hdrhistogram::serialization::{Serializer as _, V2DeflateSerializer};
use piccolo_program::text::escaped;
use serde::Serialize;

use super::{Point, latency_histogram};

const CSV_HEADER: &str = "run,target,unix_seconds,start_seconds,seconds,operations,\
    operations_per_second,errors,mean_us,p50_us,p90_us,p99_us,p99_9_us,p99_99_us,max_us";
const HDR_LOG_HEADER: &str = "#[Histogram log format version 1.3]\n\
    #Values are in microseconds, and Interval_Max is in milliseconds.\n\
    \"StartTimestamp\",\"Interval_Length\",\"Interval_Max\",\"Interval_Compressed_Histogram\"\n";
/// Each row overwrites this end of the array, and repeats it.
const JSON_END: &str = "\n]\n";

/// A file name, whose extension selects the format.
#[derive(Clone, Debug)]
pub(crate) struct SeriesPath(PathBuf, Format);

#[derive(Clone, Copy, Debug)]
enum Format {
    Json,
    Csv,
    HdrLog,
}

impl FromStr for SeriesPath {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.rsplit_once('.') {
            Some((_, "json")) => Ok(Self(text.into(), Format::Json)),
            Some((_, "csv")) => Ok(Self(text.into(), Format::Csv)),
            Some((_, "hlog")) => Ok(Self(text.into(), Format::HdrLog)),
            _ => Err("the name must end in .json, .csv or .hlog"),
        }
    }
}

impl SeriesPath {
    fn describe(&self, error: &io::Error) -> String {
        format!("cannot write --series {}: {error}", self.0.display())
    }
}

/// One interval of one run.
#[derive(Debug, Serialize)]
pub(super) struct Row<'a> {
    /// Counts from 1.
    pub(super) run: u32,
    pub(super) target: &'a str,
    /// The name of the target, in a comparison only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) name: Option<&'a str>,
    /// When the interval started.
    pub(super) unix_seconds: f64,
    #[serde(flatten)]
    pub(super) point: Point,
}

#[derive(Debug)]
pub(super) struct SeriesFile {
    path: SeriesPath,
    file: File,
    has_names: bool,
    /// Whether the file still has its earlier content.
    is_outdated: bool,
    /// Of the first row.
    start_unix_seconds: Option<f64>,
}

impl SeriesFile {
    /// An earlier series stays until the first row, because the run may fail to start.
    pub(super) fn create(path: &SeriesPath, has_names: bool) -> Result<Self, String> {
        let open = || {
            let file = File::options().write(true).create(true).truncate(false).open(&path.0)?;
            let is_outdated = file.metadata()?.len() > 0;
            let mut new =
                Self { path: path.clone(), file, has_names, is_outdated, start_unix_seconds: None };
            if !is_outdated {
                new.write_header()?;
            }
            Ok(new)
        };
        open().map_err(|error| path.describe(&error))
    }

    fn write_header(&mut self) -> io::Result<()> {
        match self.path.1 {
            Format::Json => write!(self.file, "[{JSON_END}"),
            Format::Csv if self.has_names => writeln!(self.file, "{CSV_HEADER},name"),
            Format::Csv => writeln!(self.file, "{CSV_HEADER}"),
            Format::HdrLog => self.file.write_all(HDR_LOG_HEADER.as_bytes()),
        }
    }

    pub(super) fn append(&mut self, row: &Row<'_>, latency: &Histogram<u64>) -> Result<(), String> {
        self.write_row(row, latency).map_err(|error| self.path.describe(&error))
    }

    fn write_row(&mut self, row: &Row<'_>, latency: &Histogram<u64>) -> io::Result<()> {
        if std::mem::take(&mut self.is_outdated) {
            self.file.set_len(0)?;
            self.write_header()?;
        }
        let is_first = self.start_unix_seconds.is_none();
        let start = *self.start_unix_seconds.get_or_insert(row.unix_seconds);
        let text = match self.path.1 {
            Format::Json => {
                self.file.seek_relative(-(JSON_END.len() as i64))?;
                let separator = if is_first { "" } else { "," };
                format!("{separator}\n{}{JSON_END}", serde_json::to_string(row)?)
            }
            Format::Csv => csv_line(row),
            Format::HdrLog => {
                if is_first {
                    writeln!(self.file, "#[StartTime: {start:.3} (seconds since epoch)]")?;
                }
                if let Some(name) = row.name.filter(|_| row.point.start_seconds == 0.0) {
                    writeln!(self.file, "#Run {}: {}", row.run, name.escape_debug())?;
                }
                hdr_log_line(row, start, latency)?
            }
        };
        self.file.write_all(text.as_bytes())
    }
}

fn csv_line(Row { run, target, name, unix_seconds, point }: &Row<'_>) -> String {
    let Point { start_seconds, seconds, operations, operations_per_second, errors, .. } = point;
    let latency = point.latency_us.as_ref().map_or(",".repeat(6), |us| {
        let percentiles = [us.p50, us.p90, us.p99, us.p99_9, us.p99_99, us.max];
        format!("{:.1},{}", us.mean, percentiles.map(|micros| micros.to_string()).join(","))
    });
    let name = name.map(|name| format!(",{}", csv_text(name))).unwrap_or_default();
    format!(
        "{run},{},{unix_seconds:.3},{start_seconds:.1},{seconds:.3},{operations},\
         {operations_per_second:.1},{errors},{latency}{name}\n",
        csv_text(target)
    )
}

/// A spreadsheet evaluates even a quoted formula, unless an apostrophe precedes it.
fn csv_text(text: &str) -> String {
    let text = escaped(text).replace('"', "\"\"");
    let is_formula = text.trim_start().starts_with(['=', '+', '-', '@']);
    format!("\"{}{text}\"", if is_formula { "'" } else { "" })
}

/// Runs after the first have a tag, so that no reader sums different targets or rates.
fn hdr_log_line(row: &Row<'_>, log_start: f64, latency: &Histogram<u64>) -> io::Result<String> {
    // Some readers can only add histograms of equal bounds.
    let (mut bounded, mut bytes) = (latency_histogram(), Vec::new());
    bounded.add(latency).map_err(io::Error::other)?;
    V2DeflateSerializer::new().serialize(&bounded, &mut bytes).map_err(io::Error::other)?;
    let tag = if row.run == 1 { String::new() } else { format!("Tag=run{},", row.run) };
    let (start, seconds) = (row.unix_seconds - log_start, row.point.seconds);
    let max_millis = latency.max() as f64 / 1000.0;
    Ok(format!("{tag}{start:.3},{seconds:.3},{max_millis:.3},{}\n", BASE64_STANDARD.encode(bytes)))
}
