//! A user: the rules that build it, and the checks of its permissions.

use piccolo_resp::Args;

use super::equivalents;
use super::password::{NODE_PASSWORD_RULE, PasswordRules};
use super::selector::{PrefixGrant, Selector};
use super::{
    Access, Denial, DenialReason, Passwords, RuleError, Sha256, is_separator, quote, words,
};
use crate::pubsub::TopicKind;
use crate::spec::Command;

/// The user of a client that names none.
pub const DEFAULT_USER: &[u8] = b"default";

/// The longest text of one user's rules. Each forwarded script carries them.
const USER_BYTES_MAX: usize = 64 << 10;

/// The settings on which the meaning of rules depends.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RuleDefaults {
    /// `acl-pubsub-default` is `allchannels`.
    pub allows_all_channels: bool,
    /// The node's `requirepass`, which the default user has until a rule changes its passwords.
    pub node_passwords: Passwords,
    /// The rules come from another node, whose version may have more commands.
    pub keeps_unknown_commands: bool,
}

/// Why a user cannot be created or changed.
#[expect(missing_docs, reason = "the messages describe them")]
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum UserError {
    #[error("Usernames can't contain spaces or null characters, or be empty")]
    InvalidName,
    #[error("Error in ACL SETUSER modifier '{rule}': {}", explain(.rule, *.error))]
    Rule { rule: String, error: RuleError },
    #[error("Unmatched parenthesis in acl selector starting at '{0}'.")]
    UnmatchedParenthesis(String),
    #[error("The rules of a user are limited to 64 KiB: use fewer and wider patterns")]
    TooLong,
}

/// An ACL user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct User {
    name: Vec<u8>,
    is_enabled: bool,
    passwords: PasswordRules,
    /// Redis' flag for RESTORE. It has no effect here, but is listed as in Redis.
    skips_sanitizing: bool,
    /// The root selector, and then those in parentheses.
    pub(super) selectors: Vec<Selector>,
    prefix_grants: Vec<PrefixGrant>,
}

/// Rules.
impl User {
    /// A disabled user without passwords or permissions.
    pub fn new(name: &[u8], defaults: &RuleDefaults) -> Self {
        Self {
            name: name.to_vec(),
            is_enabled: false,
            passwords: PasswordRules::Own(Passwords::NONE),
            skips_sanitizing: false,
            selectors: vec![Selector::new(defaults)],
            prefix_grants: Vec::new(),
        }
    }

    /// The default user before any change: it may do everything.
    pub fn initial_default() -> Self {
        Self::decode(b"default on requirepass ~* &* +@all").expect("the rules are valid")
    }

    /// Applies the rules of ACL SETUSER in order.
    ///
    /// # Errors
    ///
    /// The name or a rule is invalid, or the rules are too long.
    pub fn with_rules<'a>(
        mut self,
        rules: impl Iterator<Item = &'a [u8]>,
        defaults: &RuleDefaults,
    ) -> Result<Self, UserError> {
        if self.name.is_empty() || self.name.iter().any(|byte| is_separator(*byte)) {
            return Err(UserError::InvalidName);
        }
        for rule in join_selectors(rules)? {
            let failed = |error| UserError::Rule { rule: quote(&rule), error };
            self.apply(&rule, defaults).map_err(failed)?;
        }
        if self.encode().len() > USER_BYTES_MAX {
            return Err(UserError::TooLong);
        }
        self.prefix_grants = self.selectors.iter().flat_map(Selector::prefix_grants).collect();
        Ok(self)
    }

    fn apply(&mut self, rule: &[u8], defaults: &RuleDefaults) -> Result<(), RuleError> {
        match &rule.to_ascii_lowercase()[..] {
            b"" => {}
            b"on" => self.is_enabled = true,
            b"off" => self.is_enabled = false,
            b"sanitize-payload" => self.skips_sanitizing = false,
            b"skip-sanitize-payload" => self.skips_sanitizing = true,
            b"nopass" if self.name == DEFAULT_USER => {
                self.passwords.remove_all(&defaults.node_passwords);
            }
            b"nopass" => self.passwords = PasswordRules::Own(Passwords::Any),
            b"resetpass" => self.passwords = PasswordRules::Own(Passwords::NONE),
            NODE_PASSWORD_RULE if self.name == DEFAULT_USER => {
                self.passwords = PasswordRules::OfNode;
            }
            b"clearselectors" => self.selectors.truncate(1),
            b"reset" => *self = Self::new(&self.name, defaults),
            [sign @ (b'>' | b'<' | b'#' | b'!'), ..] => {
                let hash = match sign {
                    b'>' | b'<' => Sha256::of(&rule[1..]),
                    _ => Sha256::parse(&rule[1..]).ok_or(RuleError::InvalidHash)?,
                };
                let mut own = self.passwords(&defaults.node_passwords).clone();
                match sign {
                    b'>' | b'#' => own.add(hash),
                    _ => own.remove(hash)?,
                }
                self.passwords = PasswordRules::Own(own);
            }
            [b'(', .., b')'] => {
                let mut selector = Selector::new(defaults);
                for rule in words(&rule[1..rule.len() - 1]) {
                    selector.apply(rule, defaults)?;
                    // In the user's text, such a rule would end the selector.
                    if rule.ends_with(b")") {
                        return Err(RuleError::ParenthesisInSelector);
                    }
                }
                self.selectors.push(selector);
            }
            _ => self.selectors[0].apply(rule, defaults)?,
        }
        Ok(())
    }

    /// The inverse of [`Self::encode`] and [`Self::encode_permissions`].
    pub fn decode(text: &[u8]) -> Option<Self> {
        let defaults = &RuleDefaults { keeps_unknown_commands: true, ..RuleDefaults::default() };
        let mut words = words(text);
        Self::new(words.next()?, defaults).with_rules(words, defaults).ok()
    }

    /// The name and all rules on one line, as nodes store and exchange them.
    pub fn encode(&self) -> Vec<u8> {
        self.text(&self.passwords)
    }

    /// As [`Self::encode`], without the passwords.
    pub fn encode_permissions(&self) -> Vec<u8> {
        self.text(&PasswordRules::Own(Passwords::NONE))
    }

    /// The user's line in ACL LIST.
    pub fn line(&self, node_passwords: &Passwords) -> Vec<u8> {
        let passwords = PasswordRules::Own(self.passwords(node_passwords).clone());
        [b"user ", &self.text(&passwords)[..]].concat()
    }

    /// Makes the passwords that the user has on this node, if any, its passwords on every node.
    pub fn adopt_passwords(&mut self, node_passwords: &Passwords) {
        let passwords = self.passwords(node_passwords);
        if !passwords.hashes().is_empty() {
            self.passwords = PasswordRules::Own(passwords.clone());
        }
    }

    fn text(&self, passwords: &PasswordRules) -> Vec<u8> {
        let mut words = vec![self.name.clone()];
        let flags = |has_nopass| self.flags(has_nopass).map(Vec::from);
        let rule = |hash: &Sha256| format!("#{hash}").into_bytes();
        match passwords {
            PasswordRules::Own(own) => {
                words.extend(flags(*own == Passwords::Any).chain(own.hashes().iter().map(rule)));
            }
            PasswordRules::OfNode => words.extend(flags(false).chain([NODE_PASSWORD_RULE.into()])),
            // `nopass` follows the hashes, and so removes them again. Every release can read that.
            PasswordRules::Removed(hashes) => {
                words.extend(hashes.iter().map(rule).chain(flags(true)));
            }
        }
        words.push(self.selectors[0].text());
        words.extend(self.selectors[1..].iter().map(|it| [b"(", &it.text()[..], b")"].concat()));
        words.join(&b' ')
    }

    pub(super) fn flags(&self, has_nopass: bool) -> impl Iterator<Item = &'static str> + Clone {
        let state = if self.is_enabled { "on" } else { "off" };
        let payload =
            if self.skips_sanitizing { "skip-sanitize-payload" } else { "sanitize-payload" };
        [Some(state), has_nopass.then_some("nopass"), Some(payload)].into_iter().flatten()
    }
}

/// Permissions.
#[expect(clippy::missing_errors_doc, reason = "each check returns the permission that is missing")]
impl User {
    /// The user's name.
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Whether clients can log in as this user.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Whether this is a default user whose password is each node's `requirepass`.
    pub fn uses_node_passwords(&self) -> bool {
        self.passwords == PasswordRules::OfNode
    }

    /// Whether the user is `nopass` on a node that has `node_passwords`, even while it is disabled.
    pub fn needs_no_password(&self, node_passwords: &Passwords) -> bool {
        self.passwords(node_passwords).accept(None)
    }

    /// The user's passwords on a node that has `node_passwords` as its `requirepass`.
    pub fn passwords<'a>(&'a self, node_passwords: &'a Passwords) -> &'a Passwords {
        self.passwords.resolve(node_passwords)
    }

    /// Whether no check can fail.
    pub fn is_unrestricted(&self) -> bool {
        self.selectors[0].allows_everything()
    }

    /// Whether [`Self::check`] passes. Takes a few instructions for the usual single-key command.
    #[inline]
    pub fn allows(&self, command: &Command, args: &Args<'_>) -> bool {
        args.len() > 1 && self.prefix_grants.iter().any(|grant| grant.allows(command, args.get(1)))
            || self.check(command, args).is_ok()
    }

    /// Whether the user's first pattern is a short prefix and `*`, and allows a command whose only
    /// key is its first argument. If not, [`Self::allows`] decides.
    #[inline]
    pub fn allows_by_first_prefix(&self, command: &Command, first_argument: &[u8]) -> bool {
        self.prefix_grants.first().is_some_and(|it| it.allows_quickly(command, first_argument))
    }

    /// Checks a command, whose arity must be valid, with its keys and channels.
    #[inline(never)]
    pub fn check<'a>(&self, command: &Command, args: &Args<'a>) -> Result<(), Denial<'a>> {
        self.check_selectors(|selector| selector.check(command, args))
    }

    /// The option to append to an allowed command, if its permission also depends on the key's
    /// type, which only the leader knows. [`Self::allows_by_first_prefix`] is false for it.
    #[inline]
    pub fn required_option(&self, command: &Command, args: &Args<'_>) -> Option<&'static str> {
        if !equivalents::ignores_type(command) || !args.get(2).is_empty() {
            return None;
        }
        let may_remove = self.selectors.iter().any(|it| it.may_remove_key(command, args.get(1)));
        (!may_remove).then_some(crate::json::pointer::ONLY_DOCUMENT_OPTION)
    }

    /// Checks a command that has no keys.
    pub fn check_command(&self, command: &Command, argument: &[u8]) -> Result<(), Denial<'static>> {
        self.check_selectors(|selector| selector.check_command(command, Some(argument)))
    }

    /// Checks a command that needs `access` to one key.
    pub fn check_key<'a>(
        &self,
        command: &Command,
        key: &'a [u8],
        access: Access,
    ) -> Result<(), Denial<'a>> {
        self.check_selectors(|selector| {
            selector.check_command(command, Some(key))?;
            let denial = Denial::new(DenialReason::Key, key);
            selector.allows_key(key, access).then_some(()).ok_or(denial)
        })
    }

    /// Checks that a command may read every key that starts with `prefix`.
    pub fn check_prefix<'a>(&self, command: &Command, prefix: &'a [u8]) -> Result<(), Denial<'a>> {
        self.check_selectors(|selector| {
            selector.check_command(command, None)?;
            let denial = Denial::new(DenialReason::Key, prefix);
            selector.may_read_prefix(prefix).then_some(()).ok_or(denial)
        })
    }

    /// Whether the user may stay subscribed to a channel or pattern.
    pub fn allows_topic(&self, kind: TopicKind, name: &[u8]) -> bool {
        self.selectors.iter().any(|selector| selector.allows_topic(kind, name))
    }

    /// Passes if any selector does. Otherwise returns the denial of the selector that got furthest.
    fn check_selectors<'a>(
        &self,
        check: impl Fn(&Selector) -> Result<(), Denial<'a>>,
    ) -> Result<(), Denial<'a>> {
        let mut furthest = Denial::new(DenialReason::Auth, b"");
        for selector in &self.selectors {
            let Err(denial) = check(selector) else { return Ok(()) };
            furthest = furthest.max(denial);
        }
        Err(furthest)
    }
}

/// A rule as a log may show it: without its password or hash.
pub fn redact_rule(rule: &[u8]) -> &[u8] {
    match rule.first() {
        Some(b'>' | b'#') => b">(redacted)",
        Some(b'<' | b'!') => b"<(redacted)",
        _ => rule,
    }
}

/// Whether a rule or selector has one of Valkey's restrictions to certain databases.
pub(super) fn restricts_databases(rule: &str) -> bool {
    let rule = rule.trim_matches(['(', ')']).to_ascii_lowercase();
    words(rule.as_bytes()).any(|word| word == b"resetdbs" || word.starts_with(b"db="))
}

/// Why `rule` is refused, without quoting it.
pub(super) fn explain(rule: &str, error: RuleError) -> String {
    if error == RuleError::Syntax && restricts_databases(rule) {
        return "The rules db= and resetdbs are not supported: use -select +select|N, which also \
                leaves database 0 accessible"
            .to_owned();
    }
    error.to_string()
}

/// Joins each selector that is spread over several arguments into one rule.
fn join_selectors<'a>(words: impl Iterator<Item = &'a [u8]>) -> Result<Vec<Vec<u8>>, UserError> {
    let (mut rules, mut opening, mut bytes) = (Vec::<Vec<u8>>::new(), None, 0);
    for word in words {
        bytes += word.len().max(1);
        if bytes > USER_BYTES_MAX {
            return Err(UserError::TooLong);
        }
        match rules.last_mut().filter(|_| opening.is_some()) {
            Some(selector) => selector.extend([b" ", word].concat()),
            None => rules.push(word.to_vec()),
        }
        opening = opening.or(word.starts_with(b"(").then_some(word));
        opening.take_if(|_| word.ends_with(b")"));
    }
    opening.map_or(Ok(rules), |word| Err(UserError::UnmatchedParenthesis(quote(word))))
}
