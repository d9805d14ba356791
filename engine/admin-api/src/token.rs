//! The bearer token of the admin port, which nodes and the CLI read from a file.

use std::fmt;
use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::Path;

/// Minimum length: a shorter token could be guessed.
const TOKEN_BYTES_MIN: usize = 16;
/// Maximum length of a token file.
const FILE_BYTES_MAX: usize = 1 << 10;

const GENERATE_TOKEN_ADVICE: &str = "`(umask 077; openssl rand -hex 16 >FILE)` makes one";

/// The bearer token of the admin port: one word of printable ASCII, which any header can carry.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    secret: String,
    /// The file's second line, which a node accepts too.
    alternate: Option<String>,
}

impl Token {
    /// Reads the token from its file.
    ///
    /// # Errors
    ///
    /// A message that names the file and the problem, and never contains a token.
    pub fn read(path: &Path) -> Result<Self, String> {
        Self::read_for("admin-token", path)
    }

    /// As [`Self::read`], for the file of this flag.
    ///
    /// # Errors
    ///
    /// As [`Self::read`].
    pub fn read_for(flag: &str, path: &Path) -> Result<Self, String> {
        let mut bytes = Vec::new();
        let read = File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
        let token = match read {
            Ok(_) => Self::parse(&bytes),
            Err(error) if error.kind() == ErrorKind::NotFound && path_looks_like_token(path) => {
                let variable = flag.to_uppercase().replace('-', "_");
                return Err(format!(
                    "--{flag} and PICCOLO_{variable} take the name of a file, not the token \
                     itself, and there is no such file"
                ));
            }
            Err(error) => {
                Err(format!("{error}: name the file that holds the token; {GENERATE_TOKEN_ADVICE}"))
            }
        };
        token.map_err(|why| format!("--{flag} {}: {why}", path.display()))
    }

    /// Parses the contents of a token file: one word of at least 16 printable ASCII characters. A
    /// BOM and surrounding whitespace are ignored. During a rotation, a second line has another.
    ///
    /// # Errors
    ///
    /// A message that names the problem, and never contains a token.
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        if bytes.len() > FILE_BYTES_MAX {
            return Err(format!("longer than {FILE_BYTES_MAX} bytes: is it the right file?"));
        }
        let text = str::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
        let text = text.ok_or("the file must be UTF-8")?.trim_start_matches('\u{feff}').trim();
        let (secret, alternate) =
            text.split_once('\n').map_or((text, None), |(one, two)| (one.trim(), Some(two.trim())));
        let is_valid = |word: &str| {
            word.len() >= TOKEN_BYTES_MIN && word.bytes().all(|byte| byte.is_ascii_graphic())
        };
        if !is_valid(secret) || !alternate.is_none_or(is_valid) {
            return Err(format!(
                "a token is one word of {TOKEN_BYTES_MIN} or more ASCII characters, and a file \
                 has at most two lines; {GENERATE_TOKEN_ADVICE}"
            ));
        }
        Ok(Self { secret: secret.to_owned(), alternate: alternate.map(str::to_owned) })
    }

    /// The value of an `Authorization` header.
    pub fn authorization_header_value(&self) -> String {
        format!("Bearer {}", self.secret)
    }

    /// The token itself. Compare it only in constant time, and never print it.
    pub fn secret(&self) -> &str {
        &self.secret
    }

    /// The tokens that a node accepts: [`Self::secret`], and the file's second line if it has one.
    pub fn accepted(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.secret()).chain(self.alternate.as_deref())
    }
}

/// Whether the user may have passed the token itself as the path. File names usually have a dot or
/// start with a slash; hexadecimal and base64 do not.
fn path_looks_like_token(path: &Path) -> bool {
    let word = path.as_os_str().as_encoded_bytes();
    path.is_relative() && !word.contains(&b'.') && Token::parse(word).is_ok()
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_in_place_of_its_file_is_not_shown() {
        let message = Token::read(Path::new("0123456789abcdef0123")).unwrap_err();
        assert!(message.contains("PICCOLO_ADMIN_TOKEN take") && !message.contains("0123"));
        let message = Token::read(Path::new("/no/such/admin.token")).unwrap_err();
        assert!(message.starts_with("--admin-token /no/such/admin.token: "), "{message}");
    }

    #[test]
    fn a_file_works_as_editors_save_it_or_the_cause_is_named() {
        let token = Token::parse("\u{feff} 0123456789abcdef\r\n".as_bytes()).unwrap();
        assert_eq!(token.authorization_header_value(), "Bearer 0123456789abcdef");
        for (bytes, cause) in [
            (&b""[..], "16 or more"),
            (b"0123456789abcdef\nsecond", "one word"),
            (b"0123456789abcdef\n0123456789abcdef\n0123456789abcdef", "two lines"),
            (b"\xff\xfea\0b\0", "UTF-8"),
            (&[b'a'; 2000], "the right file"),
        ] {
            assert!(Token::parse(bytes).unwrap_err().contains(cause), "{cause}");
        }
    }
}
