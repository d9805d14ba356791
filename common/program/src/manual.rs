//! Man pages and shell completions, generated from the clap definition so that they match it.

use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Command, Subcommand, ValueHint};
use clap_complete::Shell;

use crate::exit::{fail, print};

/// Help wraps at the width of the terminal, but at no more than this.
pub const HELP_COLUMNS_MAX: usize = 100;

/// The subcommands that generate shell completions and man pages.
#[derive(Subcommand, Debug, Clone, PartialEq, Eq)]
pub enum Manual {
    /// Print a shell completion script
    Completions {
        /// The shell to generate the script for
        #[arg(ignore_case = true)]
        shell: Shell,
    },
    /// Write man pages, one for each command
    Man {
        /// Output directory, such as /usr/local/share/man/man1
        #[arg(value_name = "DIR", value_hint = ValueHint::DirPath)]
        folder: PathBuf,
    },
}

impl Manual {
    /// Writes the completions or man pages of `program`, or prints an error.
    pub fn run(self, mut program: Command) -> ExitCode {
        let name = program.get_name().to_owned();
        match self {
            Self::Completions { shell } => {
                // Into memory first: clap panics if its writer fails, and a pipe may be closed.
                let mut script = Vec::new();
                clap_complete::generate(shell, &mut program, &name, &mut script);
                print(&name, script)
            }
            Self::Man { folder } => fs::create_dir_all(&folder)
                .and_then(|()| clap_mangen::generate_to(program, &folder))
                .map_or_else(
                    |error| {
                        fail(&name, &format!("cannot write to {}: {error}", folder.display()), 1)
                    },
                    |()| ExitCode::SUCCESS,
                ),
        }
    }
}
