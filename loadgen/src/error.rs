//! loadgen's errors and their exit codes.

use std::io;

use piccolo_program::exit::USAGE;

/// Why a command failed, as one line that tells the user what to do.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadgenError {
    /// The command line is invalid: exit code 2.
    #[error("{0}")]
    Usage(String),
    /// The target or this machine fails: exit code 1.
    #[error("{0}")]
    Runtime(String),
    /// Standard output is closed or full: exit code 1.
    #[error("cannot write the report: {0}")]
    Output(#[from] io::Error),
    /// Requests failed, or were not sent when they were due: exit code 3.
    #[error("{0}")]
    Invalid(String),
    /// `verify` found a consistency violation: exit code 4. The report has the details.
    #[error("consistency violation: {0}")]
    Inconsistent(String),
    /// The run has missed a threshold: exit code 5.
    #[error("a threshold was missed: {0}")]
    Threshold(String),
}

impl LoadgenError {
    /// The exit code of this error.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::Usage(_) => USAGE,
            Self::Runtime(_) | Self::Output(_) => 1,
            Self::Invalid(_) => 3,
            Self::Inconsistent(_) => 4,
            Self::Threshold(_) => 5,
        }
    }
}
