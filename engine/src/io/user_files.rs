//! The files of the ACL users: the user table in the node's directory, and `--aclfile`. A thread of
//! their own writes them, so that neither a shard nor the reactor waits for an fsync.
//! It also writes the settings table, and `redis.conf`.

mod watch;

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use piccolo_cli::staged_file::StagedFile;
use piccolo_command::acl::audit::AuditEvent;
use piccolo_core::directives::RunningConfig;
use piccolo_core::users::{
    SettingsTable, SharedUsers, StoredTable, TABLE_BYTES_MAX, UserFiles, UserTable, Vote,
};
use piccolo_program::audit;

use super::error::NodeError;
use super::signals::ignore_sigxfsz;
use crate::config::ServeConfig;
use crate::config::redis::Rewriter;
use watch::AclFileWatch;

/// The node's vote. It has no copy: a node that loses it becomes a new voter.
const VOTE_FILE_NAME: &str = "users.vote";
/// The longest file that is read. A table has more than its rules.
const FILE_BYTES_MAX: u64 = 2 * TABLE_BYTES_MAX as u64;
/// How often the thread retries a failed write, and looks for deleted or edited files.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A table that has files in a node's directory.
pub(crate) trait TableFiles: StoredTable {
    /// The table's two copies.
    const NAMES: [&str; 2];
}

impl TableFiles for UserTable {
    const NAMES: [&str; 2] = ["users", "users.copy"];
}

impl TableFiles for SettingsTable {
    const NAMES: [&str; 2] = ["settings", "settings.copy"];
}

/// The file thread. When it is dropped, it stores the latest table and ends.
#[derive(Debug)]
pub(super) struct UserFileThread {
    thread: Option<JoinHandle<()>>,
    must_stop: Arc<AtomicBool>,
}

/// Connects `users` to the audit log, reads their files, and starts the thread if there are any.
pub(super) fn start(
    users: &Arc<SharedUsers>,
    directory: Option<&Path>,
    config: &ServeConfig,
) -> Result<Option<UserFileThread>, NodeError> {
    let ServeConfig { given, redis_extras, .. } = config;
    let acl_file = given.acl_file.as_deref();
    users.audit.set_sink(log_audit_event);
    if let Some(directory) = directory {
        let failed = |error| NodeError::StoredTable(directory.to_owned(), error);
        if redis_extras.is_some() {
            discard_tables(directory).map_err(failed)?;
        }
        users.restore(read_table(directory).map_err(failed)?.unwrap_or_default());
        users.settings.restore(read_table(directory).map_err(failed)?.unwrap_or_default());
        users.restore_vote(
            read(&directory.join(VOTE_FILE_NAME)).ok().and_then(|it| Vote::decode(&it)),
        );
    }
    load_acl_file(users, acl_file)?;
    if let Some(extras) = redis_extras {
        users.load_at_startup(extras.users.as_bytes()).map_err(NodeError::UserDirectives)?;
        if let Some(names) = &extras.command_names {
            users.audit.command_names.get_or_init(|| names.clone());
        }
    }
    let rewriter = redis_extras.as_ref().and_then(|it| it.rewriter.clone());
    if directory.or(acl_file).is_none() && rewriter.is_none() {
        return Ok(None);
    }
    ignore_sigxfsz().map_err(NodeError::System)?;
    let must_stop = Arc::<AtomicBool>::default();
    let writer = FileWriter {
        users: users.clone(),
        directory: directory.map(Path::to_owned).unwrap_or_default(),
        acl_file: acl_file.map(Path::to_owned).unwrap_or_default(),
        watch: acl_file.filter(|_| given.watches_acl_file == Some(true)).map(AclFileWatch::new),
        rewriter,
        must_stop: must_stop.clone(),
    };
    let thread = thread::Builder::new().name("user-files".into()).spawn(move || writer.run());
    let thread = thread.map_err(NodeError::System)?;
    let (acl_file, handle) = (acl_file.map(|it| it.display().to_string()), thread.thread().clone());
    users.set_files(UserFiles { acl_file, wake: Box::new(move || handle.unpark()) });
    Ok(Some(UserFileThread { thread: Some(thread), must_stop }))
}

/// Gives `users` the contents of `--aclfile`, if that is set.
pub(super) fn load_acl_file(users: &SharedUsers, path: Option<&Path>) -> Result<(), NodeError> {
    let Some(path) = path else { return Ok(()) };
    let load = |text: Vec<u8>| users.load_at_startup(&text).map_err(io::Error::other);
    read(path).and_then(load).map_err(|error| NodeError::AclFile(path.to_owned(), error))
}

impl Drop for UserFileThread {
    fn drop(&mut self) {
        self.must_stop.store(true, Release);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            // A panic would have aborted the process.
            drop(thread.join());
        }
    }
}

/// The table in a node's directory, if it has one. The second file stands in for a first one
/// that is damaged or missing.
pub(crate) fn read_table<T: TableFiles>(directory: &Path) -> io::Result<Option<T>> {
    let mut failure = None;
    for name in T::NAMES {
        let decode = |it: Vec<u8>| T::from_bytes(&it).map_err(io::Error::other);
        match read(&directory.join(name)).and_then(decode) {
            Ok(table) => return Ok(Some(table)),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => _ = failure.get_or_insert((name, error)),
        }
    }
    let Some((name, error)) = failure else { return Ok(None) };
    Err(io::Error::other(format!(
        "the file `{name}` cannot be read: {error}. Copy it from another member or from a backup"
    )))
}

/// Durably replaces a table in a node's directory.
pub(crate) fn write_table<T: TableFiles>(directory: &Path, table: &T) -> io::Result<()> {
    T::NAMES.iter().try_for_each(|name| replace(&directory.join(name), table.as_bytes()))
}

/// Redis takes its users and settings only from its configuration, so a removed directive must not
/// live on in the directory. Only a standalone node may do this, since no peer counts its vote.
/// `read-only` stays: a restart must not let writers back in after a move.
fn discard_tables(directory: &Path) -> io::Result<()> {
    let mut names = [&UserTable::NAMES[..], &[VOTE_FILE_NAME]].concat();
    match read_table(directory)?.as_ref().and_then(SettingsTable::with_only_read_only) {
        Some(kept) => write_table(directory, &kept)?,
        None => names.extend(SettingsTable::NAMES),
    }
    names.into_iter().try_for_each(|name| match fs::remove_file(directory.join(name)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    })
}

/// The state of the thread. A path is empty if the node lacks that file, which then gets no work.
struct FileWriter {
    users: Arc<SharedUsers>,
    directory: PathBuf,
    acl_file: PathBuf,
    watch: Option<AclFileWatch>,
    rewriter: Option<Rewriter>,
    must_stop: Arc<AtomicBool>,
}

impl FileWriter {
    fn run(mut self) {
        // The first write repairs a damaged copy.
        let (mut is_first, mut is_failing) = (true, false);
        loop {
            let is_last = self.must_stop.load(Acquire);
            let must_rewrite = std::mem::take(&mut is_first);
            let users = self.store_users(must_rewrite);
            let settings = self.store_settings(must_rewrite);
            let error =
                users.err().map(|it| ("users", it)).or(settings.err().map(|it| ("settings", it)));
            if let Some((what, error)) = error.as_ref().filter(|_| !is_failing) {
                tracing::warn!("cannot store the {what} in {}: {error}", self.directory.display());
            }
            is_failing = error.is_some();
            while let Some(request) = self.users.take_acl_file_request() {
                let text = match request.running_config() {
                    Some(running) => self.rewrite_config(running).map(|()| Vec::new()),
                    None => self.use_acl_file(request.text_to_write()),
                };
                self.users.finish_acl_file_request(request, text.map_err(|why| why.to_string()));
            }
            if is_last {
                return;
            }
            if let Some(watch) = &mut self.watch {
                watch.poll(&self.users);
            }
            thread::park_timeout(CHECK_INTERVAL);
        }
    }

    fn store_users(&self, must_rewrite: bool) -> io::Result<()> {
        if let Some(table) = self.store_table(self.users.table_to_store(), must_rewrite)? {
            self.users.on_stored(&table);
        }
        self.store_vote()
    }

    fn store_settings(&self, must_rewrite: bool) -> io::Result<()> {
        let settings = &self.users.settings;
        if let Some(table) = self.store_table(settings.table_to_store(), must_rewrite)? {
            settings.on_stored(&table);
        }
        Ok(())
    }

    /// Writes the table if it has changed, or if a file was deleted. Returns it in that case.
    fn store_table<T: TableFiles>(
        &self,
        table: Option<(Arc<T>, bool)>,
        must_rewrite: bool,
    ) -> io::Result<Option<Arc<T>>> {
        let is_lost =
            || must_rewrite || T::NAMES.iter().any(|it| !self.directory.join(it).exists());
        let table = table.filter(|(_, is_stored)| !is_stored || is_lost());
        table.map(|(table, _)| write_table(&self.directory, &*table).map(|()| table)).transpose()
    }

    /// Writes the vote if it has changed, or if its file was deleted.
    fn store_vote(&self) -> io::Result<()> {
        let path = self.directory.join(VOTE_FILE_NAME);
        let vote = self.users.vote_to_store().filter(|(_, is_stored)| !is_stored || !path.exists());
        let Some((vote, _)) = vote else { return Ok(()) };
        replace(&path, &vote.encode()).map(|()| self.users.on_vote_stored(vote))
    }

    fn rewrite_config(&mut self, running: &RunningConfig) -> io::Result<()> {
        let rewriter = self.rewriter.as_mut().ok_or(ErrorKind::NotFound)?;
        // A symbolic link stays one.
        let path = rewriter.path.canonicalize()?;
        let text = rewriter.rewrite(&read(&path)?, running).map_err(io::Error::other)?;
        replace_like(&path, &text, Some(&path.metadata()?)).map_err(|why| {
            io::Error::other(format!(
                "{why}: the server must be able to replace {}",
                path.display()
            ))
        })
    }

    /// Writes the ACL file, or reads and returns it.
    fn use_acl_file(&self, text_to_write: Option<&[u8]>) -> io::Result<Vec<u8>> {
        let Some(text) = text_to_write else { return read(&self.acl_file) };
        // A symbolic link stays one.
        let path = self.acl_file.canonicalize().or_else(|_| std::path::absolute(&self.acl_file))?;
        replace(&path, text).map(|()| Vec::new())
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)? as u64 == FILE_BYTES_MAX {
        return Err(io::Error::other("the rules of all users are limited to 4 MiB"));
    }
    Ok(bytes)
}

/// Replaces a file, so that a crash leaves either the old contents or the new.
fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_like(path, bytes, None)
}

/// As [`replace`]. The file gets the mode of `original`, and its owners as far as that is allowed.
fn replace_like(path: &Path, bytes: &[u8], original: Option<&Metadata>) -> io::Result<()> {
    let mut new = StagedFile::create(path.parent().ok_or(ErrorKind::IsADirectory)?, 0o600)?;
    if let Some(original) = original {
        new.copy_owner(original);
        new.file.set_permissions(original.permissions())?;
    }
    new.file.write_all(bytes)?;
    new.persist(path)
}

fn log_audit_event(&AuditEvent { name, actor, detail, is_refusal }: &AuditEvent<'_>) {
    let client = actor.address.map(|address| address.to_string()).unwrap_or_default();
    if is_refusal {
        audit::record_refusal(name, actor.user, client, detail);
    } else {
        audit::record(name, actor.user, client, detail);
    }
}
