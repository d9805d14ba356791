//! The keys of `--cluster-key`, which are read at startup and again on SIGHUP, or else those of the
//! passwords.

mod auth_warnings;

use std::fs::File;
use std::io::{Error, ErrorKind, Read};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use piccolo_gossip::{KeyFault, Keys, Reject};
use piccolo_schema::time::Moment;

use super::error::NodeError;
use crate::config::ServeConfig;
use auth_warnings::{AuthWarnings, LocalKeyAndClusterState};

/// Maximum file size: enough for two keys and some comments.
const FILE_BYTES_MAX: u64 = 4 << 10;

/// Advice on how to generate a key.
const GENERATE_KEY_ADVICE: &str = "make one with `(umask 077; openssl rand -hex 16 >FILE)`, and \
    copy it to every node of the cluster";

/// The key file of a node, and the warnings about senders that have other keys.
#[derive(Debug)]
pub(super) struct ClusterKeys {
    file: Option<PathBuf>,
    has_keys: bool,
    /// One fingerprint for each key of the file, the signing key first. That of a password would
    /// allow guessing.
    fingerprints: Vec<String>,
    warnings: AuthWarnings,
}

impl ClusterKeys {
    /// Also returns the keys.
    pub(super) fn load(config: &ServeConfig) -> Result<(Self, Option<Keys>), NodeError> {
        let file = config.cluster_key.clone();
        let keys = file.as_deref().map(read_key_file).transpose()?;
        if let (Some(keys), Some(file)) = (&keys, &file) {
            tracing::info!("--cluster-key {}: {}", file.display(), describe_key_fingerprints(keys));
        }
        let fingerprints = keys.as_ref().map(Keys::fingerprints).unwrap_or_default();
        let keys = keys.or_else(|| {
            let password = config.requirepass.as_deref().filter(|_| !config.is_standalone())?;
            Some(Keys::from_passwords(password, config.given.alternate_password.as_deref()))
        });
        let (has_keys, warnings) = (keys.is_some(), AuthWarnings::default());
        Ok((Self { file, has_keys, fingerprints, warnings }, keys))
    }

    /// Reads the file again, updates the fingerprints, and logs the outcome. Returns the keys for
    /// the caller to install; `None` if there is no file or it is invalid.
    pub(super) fn reload(&mut self) -> Option<Keys> {
        let Some(file) = &self.file else {
            tracing::info!(
                "SIGHUP: there is no --cluster-key to reload; use SIGTERM to stop this node"
            );
            return None;
        };
        let unchanged = |error: &_| tracing::warn!("the cluster keys are unchanged: {error}");
        let keys = read_key_file(file).inspect_err(unchanged).ok()?;
        tracing::info!(
            "reloaded the cluster keys from {}: {}",
            file.display(),
            describe_key_fingerprints(&keys)
        );
        self.fingerprints = keys.fingerprints();
        Some(keys)
    }

    /// The fingerprints of the keys in effect.
    pub(super) fn fingerprints(&self) -> &[String] {
        &self.fingerprints
    }

    /// Logs a rejected datagram, with a warning if the cause may be a key mismatch.
    pub(super) fn log_rejected_datagram(
        &mut self,
        now: Moment,
        from: SocketAddr,
        reject: &Reject,
        in_cluster: bool,
    ) {
        tracing::debug!("dropped a datagram from {from}: {reject}");
        let own_state = LocalKeyAndClusterState { has_key: self.has_keys, in_cluster };
        if let Some(text) = self.warnings.warning_for(now, from, reject, own_state) {
            tracing::warn!("{text}");
        }
    }
}

/// Reads the keys, and warns if other users of this machine can access the file.
///
/// # Errors
///
/// The file cannot be read, or does not hold valid keys.
fn read_key_file(path: &Path) -> Result<Keys, NodeError> {
    let fault = |why: String| NodeError::KeyFile { path: path.to_owned(), why };
    let file = File::open(path).map_err(|error| fault(describe_io_error(&error)))?;
    let mode = file.metadata().map_or(0, |metadata| metadata.permissions().mode());
    let mut text = String::new();
    file.take(FILE_BYTES_MAX + 1)
        .read_to_string(&mut text)
        .map_err(|error| fault(describe_io_error(&error)))?;
    if text.len() as u64 > FILE_BYTES_MAX {
        return Err(fault(format!("longer than {FILE_BYTES_MAX} bytes: is it the right file?")));
    }
    // Skip the byte order mark that some editors write.
    let text = text.strip_prefix('\u{feff}').unwrap_or(&text);
    let keys = Keys::parse(text).map_err(|error| fault(describe_key_fault(error)))?;
    if let Some(warning) = permissions_warning(path, mode) {
        tracing::warn!("{warning}");
    }
    Ok(keys)
}

/// The warning for a file that all users can access. Group access is allowed: that is how a secret
/// is given to a container.
fn permissions_warning(path: &Path, mode: u32) -> Option<String> {
    let path = path.display();
    (mode & 0o007 != 0).then(|| {
        format!(
            "--cluster-key {path}: its mode is {:o}, so every user of this machine can access it: \
             run `chmod 600 {path}` as its owner, and replace the key if it may have been read",
            mode & 0o777
        )
    })
}

fn describe_io_error(error: &Error) -> String {
    match error.kind() {
        ErrorKind::NotFound => format!("{error}: {GENERATE_KEY_ADVICE}"),
        ErrorKind::PermissionDenied => format!(
            "{error}: the user that runs this node must own the file and have access to its \
             directory: `chown USER FILE`, `chmod 600 FILE`"
        ),
        ErrorKind::IsADirectory => format!("{error}: is it the right file?"),
        ErrorKind::InvalidData => "not valid UTF-8: is it the right file?".into(),
        _ => error.to_string(),
    }
}

fn describe_key_fault(fault: KeyFault) -> String {
    match fault {
        KeyFault::Count { count: 0 } => format!("there is no key in it: {GENERATE_KEY_ADVICE}"),
        fault => fault.to_string(),
    }
}

/// Describes the keys by fingerprint only. Operators compare nodes by it during key rotation.
fn describe_key_fingerprints(keys: &Keys) -> String {
    match keys.fingerprints().as_slice() {
        [only] => format!("1 key, fingerprint {only}"),
        [first, others @ ..] => {
            let (count, others) = (1 + others.len(), others.join(", "));
            format!("{count} keys, fingerprints {first} (signs), {others} (accepted)")
        }
        [] => "no key".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "00112233445566778899aabbccddeeff";

    #[test]
    fn keys_are_described_by_number_and_fingerprint() {
        let (old, new) = (KEY, "ffeeddccbbaa99887766554433221100");
        let both = Keys::parse(&format!("{old}\n{new}")).unwrap();
        let [first, second] = both.fingerprints().try_into().unwrap();
        assert_eq!(
            describe_key_fingerprints(&both),
            format!("2 keys, fingerprints {first} (signs), {second} (accepted)")
        );
        let one = describe_key_fingerprints(&Keys::parse(new).unwrap());
        assert_eq!(one, format!("1 key, fingerprint {second}"));
    }

    #[test]
    fn errors_name_the_file_and_the_cause() {
        let name = format!("piccolo-key-{}", std::process::id());
        let path = std::env::temp_dir().join(name);
        let fault = || read_key_file(&path).unwrap_err().to_string();
        assert!(fault().contains(path.to_str().unwrap()), "{}", fault());
        assert!(fault().contains("openssl rand -hex 16 >FILE"), "{}", fault());
        for (text, why) in [
            ("", "there is no key in it: make one with `(umask 077; openssl rand -hex 16 >FILE)`"),
            ("# soon\n", "there is no key in it"),
            (&[KEY, KEY, KEY].map(|key| format!("{key}\n")).concat(), "the same as the first"),
            ("hush\n", "line 1: a key is 32 hexadecimal digits"),
            (&"#".repeat(5000), "longer than 4096 bytes"),
        ] {
            std::fs::write(&path, text).unwrap();
            assert!(fault().contains(why) && !fault().contains("hush"), "{}", fault());
        }
        std::fs::write(&path, [0xff; 9]).unwrap();
        assert!(fault().ends_with("is it the right file?"), "{}", fault());
        for text in ["KEY # since May\n", "\u{feff}# saved by an editor\r\nKEY\r\n", "\u{feff}KEY"]
        {
            std::fs::write(&path, text.replace("KEY", KEY)).unwrap();
            assert!(read_key_file(&path).is_ok(), "{text}");
        }
        std::fs::remove_file(&path).unwrap();
        let folder = read_key_file(&std::env::temp_dir()).unwrap_err().to_string();
        assert!(folder.ends_with("is it the right file?"), "{folder}");
    }

    /// Uses a made-up error, since the tests may run as root, who can read any file.
    #[test]
    fn permission_problems_come_with_advice() {
        let denied = describe_io_error(&ErrorKind::PermissionDenied.into());
        assert!(
            denied.contains("must own the file") && denied.contains("`chmod 600 FILE`"),
            "{denied}"
        );
        let path = Path::new("/etc/piccolo.key");
        for mode in [0o100_600, 0o100_400, 0o100_640] {
            assert_eq!(permissions_warning(path, mode), None, "{mode:o}");
        }
        let warning = permissions_warning(path, 0o100_644).unwrap();
        assert!(
            warning.starts_with("--cluster-key /etc/piccolo.key: its mode is 644, so"),
            "{warning}"
        );
        assert!(warning.contains("`chmod 600 /etc/piccolo.key`"), "{warning}");
    }
}
