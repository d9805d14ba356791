//! Redis' ACL file: one line `user NAME RULE...` for each user.

use std::collections::BTreeMap;

use super::user::{explain, restricts_databases};
use super::{Passwords, RuleDefaults, RuleError, Sha256, User, UserError, quote, words};

/// A mistake in an ACL file. The message quotes no word that could be a password.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct FileError {
    line: usize,
    message: String,
}

impl FileError {
    /// The mistake, without its line.
    pub fn message(&self) -> &str {
        &self.message
    }
}

/// A valid ACL file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AclFile {
    /// Sorted by name.
    pub users: Vec<User>,
    /// The file's [`digest`].
    pub digest: Sha256,
}

/// Identifies a file by its words, whatever its comments, spacing and order of lines.
pub fn digest(text: &[u8]) -> Sha256 {
    let mut lines: Vec<_> = lines(text).map(|(_, words)| words.join(&b' ')).collect();
    lines.sort_unstable();
    Sha256::of(&lines.join(&b'\n'))
}

/// Reads an ACL file. Blank lines, comments and a byte order mark are ignored.
///
/// # Errors
///
/// The first mistake.
pub fn parse(text: &[u8], defaults: &RuleDefaults) -> Result<AclFile, FileError> {
    if text.contains(&0) {
        return Err(FileError { line: 1, message: "save the file as UTF-8".to_owned() });
    }
    let mut users = BTreeMap::new();
    let without_password = RuleDefaults { node_passwords: Passwords::Any, ..*defaults };
    for (line, words) in lines(text) {
        let failed = |message| FileError { line, message };
        let [b"user", name, ref rules @ ..] = words[..] else {
            return Err(failed("should start with `user` and a name".to_owned()));
        };
        // A file may be older than the node's password, so its `nopass` does not remove that.
        let has_nopass = rules.iter().any(|rule| rule.eq_ignore_ascii_case(b"nopass"));
        let defaults = if has_nopass { &without_password } else { defaults };
        let user = User::new(name, defaults).with_rules(rules.iter().copied(), defaults);
        if users.insert(name, user.map_err(|error| failed(describe(&error)))?).is_some() {
            return Err(failed(format!("Duplicate user '{}' found", quote(name))));
        }
    }
    Ok(AclFile { users: users.into_values().collect(), digest: digest(text) })
}

/// The number and the words of each line that is neither blank nor a comment.
fn lines(text: &[u8]) -> impl Iterator<Item = (usize, Vec<&[u8]>)> {
    let text = text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text);
    let line_break = if text.contains(&b'\n') { b'\n' } else { b'\r' };
    let lines = text.split(move |byte| *byte == line_break).map(|it| words(it).collect::<Vec<_>>());
    (1..).zip(lines).filter(|(_, words)| words.first().is_some_and(|it| !it.starts_with(b"#")))
}

fn describe(error: &UserError) -> String {
    match error {
        UserError::Rule { rule, error: error @ RuleError::UnknownCommand } => {
            format!("{error}: {}", rule.escape_debug())
        }
        UserError::Rule { rule, .. } if rule == "#" => "a comment needs its own line".to_owned(),
        UserError::Rule { rule, error: RuleError::Syntax } if !restricts_databases(rule) => {
            "Syntax error: a rule is a keyword such as `on`, or starts with > (password), \
             ~ (keys), & (channels), + or - (commands)"
                .to_owned()
        }
        UserError::Rule { rule, error } => explain(rule, *error),
        UserError::UnmatchedParenthesis(_) => "Unmatched parenthesis in a selector".to_owned(),
        UserError::InvalidName | UserError::TooLong => error.to_string(),
    }
}
