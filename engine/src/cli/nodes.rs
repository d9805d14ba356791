//! The admin doors that a command may ask, and which of them answers.

use std::cell::Cell;
use std::path::Path;

use clap::Args;
use piccolo_program::value::is_host_and_port;

use super::error::CliError;
use crate::admin::Token;

/// Where a node's admin listener is unless told otherwise.
const ADMIN_DEFAULT: &str = "127.0.0.1:7381";

/// Nodes of one cluster.
#[derive(Args, Debug, Clone, Default)]
pub struct Nodes {
    /// Admin address of the node to ask; of several, with commas, the first that answers
    /// [default: 127.0.0.1:7381]
    #[arg(long = "admin", env = "PICCOLO_ADMIN", value_name = "ADDR", value_delimiter = ',',
          value_parser = address)]
    pub(super) addresses: Vec<String>,
    /// File of the token that the nodes ask for
    #[arg(long = "admin-token", env = "PICCOLO_ADMIN_TOKEN", value_name = "FILE",
          value_parser = |path: &str| Token::read(Path::new(path)))]
    pub(super) token: Option<Token>,
    /// The place of the one that answered last.
    #[arg(skip)]
    answered: Cell<usize>,
}

impl Nodes {
    /// One that asks for no token.
    pub fn at(address: &str) -> Self {
        Self { addresses: vec![address.to_owned()], ..Self::default() }
    }

    pub(super) fn are_several(&self) -> bool {
        self.addresses.len() > 1
    }

    /// Whether they are neither the default nor those of the environment, which one forgets.
    pub(super) fn are_on_command_line(&self) -> bool {
        let inherited = std::env::var("PICCOLO_ADMIN").unwrap_or_default();
        !self.addresses.is_empty() && self.addresses.join(",") != inherited.trim()
    }

    /// The one that answered last, or the first.
    pub(super) fn current(&self) -> &str {
        self.addresses.get(self.answered.get()).map_or(ADMIN_DEFAULT, String::as_str)
    }

    /// Asks one after the other, from the current one on, until one answers or refuses.
    pub(super) fn any<T>(&self, ask: impl Fn(&str) -> Result<T, CliError>) -> Result<T, CliError> {
        if !self.are_several() {
            return ask(self.current());
        }
        let mut silences = Vec::new();
        for _ in &self.addresses {
            match ask(self.current()) {
                Err(
                    CliError::Unreachable { address, reason, .. }
                    | CliError::NotANode { address, what: reason }
                    | CliError::Refused { address, status: 503, detail: reason },
                ) => silences.push(format!("{address}: {reason}")),
                answer => return answer,
            }
            self.answered.set((self.answered.get() + 1) % self.addresses.len());
        }
        Err(CliError::NoneAnswers { silences })
    }
}

fn address(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    is_host_and_port(text).then(|| text.into()).ok_or("write HOST:PORT, such as 127.0.0.1:7381")
}
