//! The admin addresses that a command may query, with failover from one to the next.

use std::cell::Cell;
use std::ffi::OsStr;
use std::path::PathBuf;

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::{Arg, Args, Command};
use piccolo_admin_api::Token;
use piccolo_program::value::is_host_and_port;
use piccolo_text::shell::quoted;

use super::error::CliError;

/// The default admin address.
const DEFAULT_ADMIN_ADDRESS: &str = "127.0.0.1:7381";

/// Nodes of one cluster.
#[derive(Args, Debug, Clone, Default)]
pub struct Nodes {
    /// Admin address of a node, or a comma-separated list to try in order [default: 127.0.0.1:7381]
    #[arg(long = "admin", env = "PICCOLO_ADMIN", value_name = "ADDR", value_delimiter = ',',
          value_parser = parse_admin_address)]
    addresses: Vec<String>,
    /// File with the admin token, if the nodes require one
    #[arg(long = "admin-token", env = "PICCOLO_ADMIN_TOKEN", value_name = "FILE",
          value_parser = TokenFileParser)]
    token: Option<TokenFile>,
    /// The index of the address that replied last.
    #[arg(skip)]
    answered: Cell<usize>,
}

/// The admin token, and the path of the file from which it was read.
#[derive(Debug, Clone)]
struct TokenFile {
    path: PathBuf,
    token: Token,
}

/// Reads the token from the file that `--admin-token` names. A custom parser, since clap's usual
/// error repeats the value, which may be the token itself.
#[derive(Clone, Copy)]
struct TokenFileParser;

impl TypedValueParser for TokenFileParser {
    type Value = TokenFile;

    fn parse_ref(
        &self,
        _: &Command,
        _: Option<&Arg>,
        given: &OsStr,
    ) -> Result<TokenFile, clap::Error> {
        let path = PathBuf::from(given);
        let token =
            Token::read(&path).map_err(|why| clap::Error::raw(ErrorKind::ValueValidation, why))?;
        Ok(TokenFile { path, token })
    }
}

impl Nodes {
    /// A single node that needs no token.
    pub fn at(address: &str) -> Self {
        Self::any_of(&[address])
    }

    /// Nodes that need no token, in the order in which they are tried.
    pub fn any_of(addresses: &[&str]) -> Self {
        Self { addresses: addresses.iter().map(ToString::to_string).collect(), ..Self::default() }
    }

    pub(super) fn has_multiple_addresses(&self) -> bool {
        self.addresses.len() > 1
    }

    /// Whether the addresses were given explicitly, not by default or by an easily forgotten
    /// environment variable.
    pub(super) fn are_on_command_line(&self) -> bool {
        let inherited = std::env::var("PICCOLO_ADMIN").unwrap_or_default();
        !self.addresses.is_empty() && self.addresses.join(",") != inherited.trim()
    }

    pub(super) fn token(&self) -> Option<&Token> {
        self.token.as_ref().map(|file| &file.token)
    }

    /// The flags that another command in the same shell needs to reach the current node, each
    /// preceded by a space.
    pub(super) fn flags(&self) -> String {
        let inherited = std::env::var_os("PICCOLO_ADMIN_TOKEN");
        let path = self.token.as_ref().map(|file| &file.path);
        let path = path.filter(|path| Some(path.as_os_str()) != inherited.as_deref());
        let flags = [
            self.are_on_command_line().then(|| ("admin", self.current_address().into())),
            path.map(|path| ("admin-token", path.to_string_lossy())),
        ];
        flags
            .into_iter()
            .flatten()
            .map(|(flag, value)| format!(" --{flag} {}", quoted(&value)))
            .collect::<Vec<_>>()
            .concat()
    }

    /// The address that replied last, or else the first.
    pub(super) fn current_address(&self) -> &str {
        self.addresses.get(self.answered.get()).map_or(DEFAULT_ADMIN_ADDRESS, String::as_str)
    }

    /// Tries each address in turn, starting with the current one, until a node replies or refuses.
    pub(super) fn try_each_address<T>(
        &self,
        query: impl Fn(&str) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        if !self.has_multiple_addresses() {
            return query(self.current_address());
        }
        let mut silences = Vec::new();
        for _ in &self.addresses {
            match query(self.current_address()) {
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

fn parse_admin_address(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    is_host_and_port(text).then(|| text.into()).ok_or("write HOST:PORT, such as 127.0.0.1:7381")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_quoted_for_a_shell() {
        let token = Token::parse(b"0123456789abcdef").unwrap();
        let token = Some(TokenFile { path: "Ann's files/token".into(), token });
        let nodes = Nodes { token, ..Nodes::at("[::1]:7381") };
        assert_eq!(nodes.flags(), r" --admin '[::1]:7381' --admin-token 'Ann'\''s files/token'");
        assert_eq!(Nodes::default().flags(), "");
    }
}
