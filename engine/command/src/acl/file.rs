//! Redis' ACL file: one line `user NAME RULE...` for each user.

use std::collections::BTreeMap;

use super::{RuleDefaults, RuleError, User, UserError, quote, words};

/// A mistake in an ACL file. The message quotes no word that could be a password.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct FileError {
    line: usize,
    message: String,
}

/// The users of an ACL file, sorted by name. Blank lines, comments and a byte order mark are
/// ignored.
///
/// # Errors
///
/// The first mistake.
pub fn parse(text: &[u8], defaults: &RuleDefaults) -> Result<Vec<User>, FileError> {
    if text.contains(&0) {
        return Err(FileError { line: 1, message: "save the file as UTF-8".to_owned() });
    }
    let text = text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text);
    let line_break = if text.contains(&b'\n') { b'\n' } else { b'\r' };
    let mut users = BTreeMap::new();
    for (line, text) in (1..).zip(text.split(|byte| *byte == line_break)) {
        let (mut words, failed) = (words(text), |message| FileError { line, message });
        let name = match (words.next(), words.next()) {
            (None | Some([b'#', ..]), _) => continue,
            (Some(b"user"), Some(name)) => name,
            _ => return Err(failed("should start with `user` and a name".to_owned())),
        };
        let user = User::new(name, defaults).with_rules(words, defaults);
        if users.insert(name, user.map_err(|error| failed(describe(&error)))?).is_some() {
            return Err(failed(format!("Duplicate user '{}' found", quote(name))));
        }
    }
    Ok(users.into_values().collect())
}

fn describe(error: &UserError) -> String {
    match error {
        UserError::Rule { rule, error: error @ RuleError::UnknownCommand } => {
            format!("{error}: {}", rule.escape_debug())
        }
        UserError::Rule { rule, .. } if rule == "#" => "a comment needs its own line".to_owned(),
        UserError::Rule { error: RuleError::Syntax, .. } => {
            "Syntax error: a rule is a keyword such as `on`, or starts with > (password), ~ (keys), \
             & (channels), + or - (commands)"
                .to_owned()
        }
        UserError::Rule { error, .. } => error.to_string(),
        UserError::UnmatchedParenthesis(_) => "Unmatched parenthesis in a selector".to_owned(),
        UserError::InvalidName | UserError::TooLong => error.to_string(),
    }
}
