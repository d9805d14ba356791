//! TLS for `ureq` through `piccolo_tls`, so that all programs verify and explain alike.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use piccolo_tls::blocking::Stream;
use piccolo_tls::rustls::ClientConfig;
use ureq::Error;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, Transport,
};

use crate::deadline::Deadline;

/// Opens the connection of one request.
#[derive(Debug)]
pub(crate) struct TlsConnector {
    pub(crate) config: Arc<ClientConfig>,
    /// The name to verify.
    pub(crate) host: String,
    pub(crate) address: SocketAddr,
    pub(crate) deadline: Deadline,
}

impl Connector for TlsConnector {
    type Out = TlsTransport;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        _: Option<()>,
    ) -> Result<Option<TlsTransport>, Error> {
        let Self { config, host, address, deadline } = self;
        let socket = TcpStream::connect_timeout(address, time_left(*deadline)?)?;
        socket.set_nodelay(true)?;
        let stream = Stream::connect(socket, Arc::clone(config), host, time_left(*deadline)?)?;
        let buffers = LazyBuffers::new(
            details.config.input_buffer_size(),
            details.config.output_buffer_size(),
        );
        Ok(Some(TlsTransport { stream, buffers, deadline: *deadline }))
    }
}

#[derive(Debug)]
pub(crate) struct TlsTransport {
    stream: Stream,
    buffers: LazyBuffers,
    deadline: Deadline,
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, _: NextTimeout) -> Result<(), Error> {
        self.stream.socket().set_write_timeout(Some(time_left(self.deadline)?))?;
        self.stream.write_all(&self.buffers.output()[..amount])?;
        Ok(self.stream.flush()?)
    }

    fn await_input(&mut self, _: NextTimeout) -> Result<bool, Error> {
        self.stream.socket().set_read_timeout(Some(time_left(self.deadline)?))?;
        let amount = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(amount);
        Ok(amount > 0)
    }

    /// Only asked before a connection is reused, which none is.
    fn is_open(&mut self) -> bool {
        false
    }
}

pub(super) fn time_left(deadline: Deadline) -> Result<Duration, Error> {
    deadline.remaining().ok_or(Error::Timeout(ureq::Timeout::Global))
}
