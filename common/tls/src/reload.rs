//! Configurations that are rebuilt when their files change.
//!
//! The files are polled and compared by content. Unlike inotify or modification times, that
//! notices every way to replace them, including Kubernetes' swap of a symbolic link.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustls::pki_types::UnixTime;
use rustls::{ClientConfig, ServerConfig};

use crate::certificate::date;
use crate::files::Contents;
use crate::{AuthClients, Credentials, Error, Files};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The configuration of a server.
pub type ServerTls = Reloadable<ServerConfig>;

/// The configuration of a client.
pub type ClientTls = Reloadable<ClientConfig>;

/// A configuration made from [`Files`]. Clones share it.
pub struct Reloadable<T>(Arc<Shared<T>>);

type Build<T> = dyn Fn(&Credentials) -> Result<T, Error> + Send + Sync;

type Read = dyn Fn() -> Result<Contents, Error> + Send + Sync;

struct Shared<T> {
    files: Files,
    read: Box<Read>,
    build: Box<Build<T>>,
    /// Apart from `current`, so that no connection waits while files are parsed.
    history: Mutex<History>,
    current: Mutex<Current<T>>,
}

struct History {
    in_use: Contents,
    last_read: Result<Contents, Error>,
}

struct Current<T> {
    config: Arc<T>,
    expiry: Option<u64>,
    error: Option<Error>,
}

impl<T> Current<T> {
    fn build(contents: &Contents, build: &Build<T>) -> Result<Self, Error> {
        let credentials = Credentials::parse(contents, UnixTime::now())?;
        let config = Arc::new(build(&credentials)?);
        Ok(Self { config, expiry: credentials.expiry(), error: None })
    }
}

impl ServerTls {
    /// Loads the configuration of a server that offers the protocols `alpn`, preferred first.
    ///
    /// # Errors
    ///
    /// Those of [`Credentials::load`] and [`Credentials::server_config`].
    pub fn load(files: &Files, auth: AuthClients, alpn: &'static [&[u8]]) -> Result<Self, Error> {
        Self::new(files, move |credentials| {
            credentials.server_config(auth, alpn).inspect(|_| credentials.warn_if_unnamed())
        })
    }
}

impl ClientTls {
    /// Loads the configuration of a client.
    ///
    /// # Errors
    ///
    /// Those of [`Credentials::load`].
    pub fn load(files: &Files) -> Result<Self, Error> {
        Self::new(files, |credentials| {
            credentials.check_version().map(|()| credentials.client_config())
        })
    }
}

impl<T: Send + Sync + 'static> Reloadable<T> {
    /// Loads `files`, and makes the configuration with `build`, now and at each reload.
    ///
    /// # Errors
    ///
    /// Those of [`Credentials::load`] and of `build`.
    pub fn new(
        files: &Files,
        build: impl Fn(&Credentials) -> Result<T, Error> + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let paths = files.clone();
        Self::reading(files.clone(), Box::new(move || paths.read()), Box::new(build))
    }

    /// As [`Self::new`], with a certificate that `issuer` issues, and renews in time.
    ///
    /// # Errors
    ///
    /// Those of [`Issuer::issue`](crate::Issuer::issue) and of `build`.
    #[cfg(any(test, feature = "authority"))]
    pub fn issuing(
        issuer: crate::Issuer,
        build: impl Fn(&Credentials) -> Result<T, Error> + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let files = Files { ca: Some(issuer.ca.clone()), ..Files::default() };
        Self::reading(files, Box::new(issuer.into_reader()), Box::new(build))
    }

    fn reading(files: Files, read: Box<Read>, build: Box<Build<T>>) -> Result<Self, Error> {
        let in_use = read()?;
        Ok(Self(Arc::new(Shared {
            files,
            read,
            current: Mutex::new(Current::build(&in_use, &build)?),
            build,
            history: Mutex::new(History { last_read: Ok(in_use.clone()), in_use }),
        })))
    }

    /// Starts a thread that calls [`poll`](Self::poll) until the last clone is dropped.
    ///
    /// # Errors
    ///
    /// If the system refuses the thread.
    pub fn watched(self) -> Result<Self, Error> {
        if self.0.files.is_empty() {
            return Ok(self);
        }
        let shared = Arc::downgrade(&self.0);
        let watch = move || {
            while let Some(shared) = shared.upgrade() {
                Self(shared).poll();
                std::thread::park_timeout(POLL_INTERVAL);
            }
        };
        let spawned = std::thread::Builder::new().name("tls-reload".into()).spawn(watch);
        spawned.map(|_| self).map_err(|error| Error::Thread(error.to_string()))
    }

    /// The configuration for a new connection.
    pub fn current(&self) -> Arc<T> {
        Arc::clone(&lock(&self.0.current).config)
    }

    /// [`Credentials::expiry`] of the certificate in use.
    pub fn expiry(&self) -> Option<u64> {
        lock(&self.0.current).expiry
    }

    /// Why the files as they are now cannot replace the configuration in use.
    pub fn reload_error(&self) -> Option<Error> {
        lock(&self.0.current).error.clone()
    }

    /// Reads the files, and reloads if they have changed. A change counts once two calls in a row
    /// have seen it, so that half-written files are skipped. Unusable files are logged once, and
    /// the configuration stays.
    pub fn poll(&self) {
        let mut history = lock(&self.0.history);
        let read = (self.0.read)();
        if read != history.last_read {
            history.last_read = read;
            return;
        }
        // Unusable files are tried each time, because a certificate may become valid.
        let error = read.and_then(|contents| self.apply(contents, &mut history.in_use)).err();
        let previous = std::mem::replace(&mut lock(&self.0.current).error, error.clone());
        if let Some(error) = error.filter(|error| Some(error) != previous.as_ref()) {
            tracing::warn!("cannot reload the TLS files, so the old ones stay in use: {error}");
        }
    }

    fn apply(&self, contents: Contents, in_use: &mut Contents) -> Result<(), Error> {
        if contents != *in_use {
            let current = Current::build(&contents, &self.0.build)?;
            let expiry = current.expiry.map(|expiry| format!(", valid until {}", date(expiry)));
            *lock(&self.0.current) = current;
            *in_use = contents;
            tracing::info!("reloaded the TLS files{}", expiry.unwrap_or_default());
        }
        Ok(())
    }
}

impl<T> Clone for Reloadable<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> fmt::Debug for Reloadable<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Reloadable").field(&self.0.files).finish()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
