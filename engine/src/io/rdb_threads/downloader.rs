//! Exports the cluster into a temporary file, and passes that to a client that has sent SYNC.

use std::io::{self, Read, Seek};
use std::sync::Arc;

use piccolo_cli::export::in_process::{Choices, Error, Export, Exporter};
use piccolo_cli::staged_file::StagedFile;
use piccolo_core::rdb::downloads::{Content, Download};
use piccolo_program::text::escaped;

use super::RdbContext;
use crate::io::client_thread::ClientThread;
use crate::io::handoff::ReactorQueues;

const PART_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub(in crate::io) struct Downloader {
    context: Arc<RdbContext>,
    thread: Option<ClientThread<()>>,
}

impl Downloader {
    pub(in crate::io) fn new(context: Arc<RdbContext>) -> Self {
        Self { context, thread: None }
    }

    /// Starts the next download once the last one has ended.
    pub(in crate::io) fn poll(&mut self, shards: &mut ReactorQueues) {
        self.thread.take_if(|thread| thread.poll(shards).is_some());
        if self.thread.is_none()
            && let Some(download) = self.context.requests().next_download()
        {
            let (context, own) = (self.context.clone(), download.clone());
            let run = move |connect| {
                send(context, &own, Exporter::new(connect)).unwrap_or_else(|it| fail(&own, &it));
            };
            let thread = ClientThread::start("rdb-sync", self.context.reactor.clone(), run);
            self.thread = thread.map_err(|error| fail(&download, &error.into())).ok();
        }
    }
}

fn send(
    context: Arc<RdbContext>,
    download: &Download,
    mut exporter: Exporter,
) -> Result<(), Error> {
    let directory = &context.wal.as_ref().map_or_else(std::env::temp_dir, |it| it.path.clone());
    let (has_keys, dump) = (download.content == Content::All, context.dump.clone());
    let export = match &dump {
        Some(dump) => Export { directory, has_keys, ..dump.export() },
        None => Export { directory, has_keys, choices: &Choices::default(), origin: None },
    };
    let watched = download.clone();
    let guard = move |bytes| match &context.wal {
        _ if !watched.is_wanted() => Err(io::Error::other("the client has left")),
        Some(wal) => wal.check(&context.shards, &wal.path, bytes),
        None => Ok(()),
    };
    let staged = StagedFile::create(directory, 0o600).map_err(|error| {
        io::Error::other(format!("cannot write to {}: {error}", directory.display()))
    })?;
    let mut file = &staged.file;
    let summary = exporter.write(export, file, guard.clone())?;
    tracing::info!("sending an RDB file that has {summary}");
    drop(exporter);
    file.rewind()?;
    let mut part = format!("${}\r\n", file.metadata()?.len()).into_bytes();
    while !part.is_empty() && download.sender.send(Ok(part)).is_ok() {
        part = Vec::with_capacity(PART_BYTES);
        if file.take(PART_BYTES as u64).read_to_end(&mut part)? > 0 {
            guard(0)?;
        }
    }
    Ok(())
}

fn fail(download: &Download, error: &Error) {
    let why = format!("cannot send an RDB file: {}", escaped(&error.to_string()));
    tracing::warn!("{why}");
    drop(download.sender.send(Err(why)));
}
