//! The login with which a command changes a cluster that has a password, but no admin token.

use std::path::PathBuf;

use base64::prelude::{BASE64_STANDARD, Engine};
use clap::Args;
use piccolo_program::password;

use crate::error::CliError;

/// An empty value counts as none, as for `piccolo serve`.
#[derive(Args, Debug, Clone, Default)]
pub(crate) struct LoginFlags {
    /// Password for a change, if the node has no admin token
    #[arg(long, env = "PICCOLO_REQUIREPASS", hide_env_values = true, value_name = "PASSWORD")]
    requirepass: Option<String>,
    /// File with that password
    #[arg(long, env = "PICCOLO_REQUIREPASS_FILE", value_name = "FILE")]
    requirepass_file: Option<String>,
    /// User of that password, who may run CONFIG SET [default: default]
    #[arg(long, env = "PICCOLO_ADMIN_USER", value_name = "NAME")]
    admin_user: Option<String>,
}

impl LoginFlags {
    /// For a command that lacks these flags.
    pub(crate) fn from_environment() -> Self {
        let [requirepass, requirepass_file, admin_user] =
            ["PICCOLO_REQUIREPASS", "PICCOLO_REQUIREPASS_FILE", "PICCOLO_ADMIN_USER"]
                .map(|name| std::env::var(name).ok());
        Self { requirepass, requirepass_file, admin_user }
    }

    /// The value of an `Authorization` header. The file is read only now, because few users may
    /// read it, and most commands change nothing.
    pub(crate) fn authorization(&self) -> Result<Option<String>, CliError> {
        let [password, file, user] = [&self.requirepass, &self.requirepass_file, &self.admin_user]
            .map(|value| value.clone().filter(|it| !it.is_empty()));
        let password = match (password, file.map(PathBuf::from)) {
            (None, Some(file)) => {
                Some(password::read(&file).map_err(|why| CliError::PasswordFile { file, why })?)
            }
            (password, _) => password,
        };
        Ok((password.is_some() || user.is_some()).then(|| {
            let login = format!("{}:{}", user.unwrap_or_default(), password.unwrap_or_default());
            format!("Basic {}", BASE64_STANDARD.encode(login))
        }))
    }
}
