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

    /// The access policy with the tokens that the files have now.
    pub(super) fn read(&self, open_probes: bool) -> Result<Access, String> {
        let token = self.admin.as_deref().map(Token::read).transpose()?;
        let read = |path| Token::read_for("monitoring-token", path);
        let monitoring_token = self.monitoring.as_deref().map(read).transpose()?;
        if let (Some(token), Some(other)) = (&token, &monitoring_token)
            && token.accepted().any(|one| other.accepted().any(|it| it == one))
        {
            return Err("--monitoring-token must differ from --admin-token".to_owned());
        }
        Ok(Access { token, monitoring_token, open_probes })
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
        let open_probes = self.access.borrow().open_probes;
        match self.files.read(open_probes) {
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
