//! `--report`: a result as one HTML file without scripts or external resources, or as an SVG image.
//!
//! Only this file and `environment` do I/O.
//!
//! A plotting library would give tiny text on phones, and no dark mode.

mod axis;
mod bars;
mod comparison;
mod environment;
mod latency;
mod lines;
mod page;
mod run;
mod sweep;
mod text;
mod timeline;
mod verdict;

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::bench::report::Report;
use crate::compare::Comparison;
use crate::error::LoadgenError;
use crate::series::SeriesPath;
use crate::sweep::result::Sweep;
use crate::verify::verdict::Verdict;
use environment::Environment;

/// The flag `--report`. Without a file, its methods do nothing.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct ReportFile {
    /// Also write the result with charts to an HTML file; `compare` also takes FILE.svg
    #[arg(id = "report", long, value_name = "FILE")]
    path: Option<PathBuf>,
}

/// What a report shows.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Subject<'a> {
    Run(&'a Report),
    Comparison(&'a Comparison),
    Sweep(&'a Sweep),
    Verdict(&'a Verdict),
}

impl ReportFile {
    /// Whether it is the existing file `other`, by any name.
    pub(crate) fn is(&self, other: &Path) -> bool {
        let id = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
        self.path.as_deref().and_then(id).is_some_and(|own| Some(own) == id(other))
    }

    /// Fails if the file cannot be written. An earlier report stays until there is a new one.
    pub(crate) fn check_writable(&self) -> Result<(), LoadgenError> {
        let Some(path) = &self.path else { return Ok(()) };
        if path.to_string_lossy().parse::<SeriesPath>().is_ok() {
            let text = "--report writes HTML: give FILE.html, or use --series or --format json";
            return Err(LoadgenError::Usage(text.to_owned()));
        }
        let opened = match File::create_new(path) {
            Ok(_) => fs::remove_file(path),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                File::options().write(true).open(path).map(drop)
            }
            Err(error) => Err(error),
        };
        opened.map_err(|error| LoadgenError::Usage(describe_write_error(path, &error)))
    }

    /// As [`Self::check_writable`], for a command that has no image.
    pub(crate) fn check_writable_page(&self) -> Result<(), LoadgenError> {
        if self.is_image() {
            let text = "only compare writes an SVG image: give --report FILE.html";
            return Err(LoadgenError::Usage(text.to_owned()));
        }
        self.check_writable()
    }

    /// Writes the report of a command that ended with `outcome`. A failure to write is added to
    /// that outcome, whose exit code it must not hide.
    pub(crate) fn write(
        &self,
        subject: Subject<'_>,
        outcome: Result<(), LoadgenError>,
    ) -> Result<(), LoadgenError> {
        let Some(path) = &self.path else { return outcome };
        let environment = &Environment::of_this_process();
        let markup = match subject {
            Subject::Run(report) => run::page(report, environment),
            Subject::Comparison(all) if self.is_image() => comparison::image(all, environment),
            Subject::Comparison(all) => comparison::page(all, environment),
            Subject::Sweep(sweep) => sweep::page(sweep, environment),
            Subject::Verdict(verdict) => verdict::page(verdict, environment),
        };
        let Err(error) = fs::write(path, markup) else { return outcome };
        let message = describe_write_error(path, &error);
        if outcome.is_err() {
            let message = piccolo_program::text::escaped(&message);
            piccolo_program::exit::print_stderr(&format!("loadgen: {message}\n"));
        }
        outcome.and(Err(LoadgenError::Runtime(message)))
    }

    fn is_image(&self) -> bool {
        let extension = self.path.as_deref().and_then(Path::extension);
        extension.is_some_and(|extension| extension.eq_ignore_ascii_case("svg"))
    }
}

fn describe_write_error(path: &Path, error: &io::Error) -> String {
    format!("cannot write {:?}: {error}; give --report another file", path.to_string_lossy())
}
