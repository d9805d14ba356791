//! Reloads the file of `--admin-token` on SIGHUP.

use std::path::PathBuf;

use tokio::sync::watch;

use crate::admin::{Access, AdminHandle, Token};
use crate::config::ServeConfig;

/// The token's file, if any, and the access policy of the running admin port.
#[derive(Debug)]
pub(super) struct AdminToken {
    file: Option<PathBuf>,
    access: watch::Sender<Access>,
}

impl AdminToken {
    pub(super) fn new(config: &ServeConfig, admin: &AdminHandle) -> Self {
        Self { file: config.admin_token.clone(), access: admin.access.clone() }
    }

    pub(super) fn current(&self) -> Option<Token> {
        self.access.borrow().token.clone()
    }

    /// Replaces the token, also for open connections, unless the file is invalid.
    pub(super) fn reload(&self) {
        let Some(file) = &self.file else { return };
        match Token::read(file) {
            Ok(token) => {
                self.access.send_modify(|access| access.token = Some(token));
                tracing::info!("reloaded the admin token from {}", file.display());
            }
            Err(error) => tracing::warn!("the admin token is unchanged: {error}"),
        }
    }
}
