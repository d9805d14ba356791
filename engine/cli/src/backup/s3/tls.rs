//! TLS on top of another of `ureq`'s transports, which may be a tunnel through a proxy.

use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;

use piccolo_tls::rustls::{ClientConfig, ClientConnection, StreamOwned};
use piccolo_tls::{explain_io, server_name};
use ureq::Error;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, Transport, TransportAdapter,
};

#[derive(Debug)]
pub(super) struct TlsLayer(pub(super) Option<Arc<ClientConfig>>);

impl<Inner: Transport> Connector<Inner> for TlsLayer {
    type Out = Box<dyn Transport>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        inner: Option<Inner>,
    ) -> Result<Option<Self::Out>, Error> {
        let inner: Self::Out = Box::new(inner.ok_or(Error::ConnectionFailed)?);
        let Some(config) = self.0.clone().filter(|_| details.needs_tls()) else {
            return Ok(Some(inner));
        };
        let name = server_name(details.uri.host().unwrap_or_default().trim_matches(['[', ']']))?;
        let mut connection = ClientConnection::new(config, name).map_err(io::Error::other)?;
        let mut socket = TransportAdapter::new(inner, Arc::clone(&details.current_time));
        socket.set_timeout(details.timeout);
        connection.complete_io(&mut socket).map_err(explain_io)?;
        let config = details.config;
        let buffers = LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size());
        Ok(Some(Box::new(Encrypted { stream: StreamOwned::new(connection, socket), buffers })))
    }
}

struct Encrypted {
    stream: StreamOwned<ClientConnection, TransportAdapter>,
    buffers: LazyBuffers,
}

impl Transport for Encrypted {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        let StreamOwned { conn, sock } = &mut self.stream;
        sock.set_timeout(timeout);
        // The stream's own `write` ignores a timeout, and would then send bytes twice.
        let mut rest = &self.buffers.output()[..amount];
        while !rest.is_empty() {
            rest = &rest[conn.writer().write(rest)?..];
            while conn.wants_write() {
                conn.write_tls(sock)?;
            }
        }
        Ok(())
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.stream.sock.set_timeout(timeout);
        let amount = match self.stream.read(self.buffers.input_append_buf()) {
            // Many servers close without `close_notify`.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => 0,
            amount => amount.map_err(explain_io)?,
        };
        self.buffers.input_appended(amount);
        Ok(amount > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}

impl fmt::Debug for Encrypted {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Encrypted").finish_non_exhaustive()
    }
}
