//! Reads the files of `--admin-token` and `--monitoring-token`, also on SIGHUP.

use std::path::PathBuf;

use tokio::sync::watch;

use crate::admin::{Access, AdminHandle, Token};
use crate::config::ServeConfig;

/// The tokens' files, if any.
#[derive(Debug)]
pub(super) struct TokenFiles {
    admin: Option<PathBuf>,
    monitoring: Option<PathBuf>,
}

/// The tokens' files, and the access policy of the running admin port.
#[derive(Debug)]
pub(super) struct AdminToken {
    files: TokenFiles,
    access: watch::Sender<Access>,
}

impl TokenFiles {
    pub(super) fn of(config: &ServeConfig) -> Self {
        Self {
            admin: config.admin_token.clone(),
            monitoring: config.given.monitoring_token.clone(),
        }
    }

    /// Replaces the tokens of `access`.
    pub(super) fn read_into(&self, access: Access) -> Result<Access, String> {
        let token = self.admin.as_deref().map(Token::read).transpose()?;
        let read = |path| Token::read_for("monitoring-token", path);
        let monitoring_token = self.monitoring.as_deref().map(read).transpose()?;
        if let (Some(token), Some(other)) = (&token, &monitoring_token)
            && token.accepted().any(|one| other.accepted().any(|it| it == one))
        {
            return Err("--monitoring-token must differ from --admin-token".to_owned());
        }
        Ok(Access { token, monitoring_token, ..access })
    }
}

impl AdminToken {
    pub(super) fn new(config: &ServeConfig, admin: &AdminHandle) -> Self {
        Self { files: TokenFiles::of(config), access: admin.access.clone() }
    }

    pub(super) fn current(&self) -> Option<Token> {
        self.access.borrow().token.clone()
    }

    /// Replaces the tokens, also for open connections, unless a file is invalid.
    pub(super) fn reload(&self) {
        let current = self.access.borrow().clone();
        match self.files.read_into(current) {
            Ok(access) => {
                self.access.send_replace(access);
                let TokenFiles { admin, monitoring } = &self.files;
                for (name, file) in [("admin", admin), ("monitoring", monitoring)] {
                    let Some(file) = file else { continue };
                    tracing::info!("reloaded the {name} token from {}", file.display());
                }
            }
            Err(error) => tracing::warn!("the admin token is unchanged: {error}"),
        }
    }
}
