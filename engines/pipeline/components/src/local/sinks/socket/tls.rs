//! TLS of the sink.

use std::{io, sync::Arc};

use qd_pipeline_config::common::TlsConfig;
use qd_pipeline_model::BuildError;
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream, rustls::pki_types::ServerName};

/// A TLS client for one host.
#[derive(Clone)]
pub(super) struct Client {
    connector: TlsConnector,
    name: ServerName<'static>,
}

impl Client {
    pub(super) fn new(tls: &TlsConfig, host: &str) -> Result<Client, BuildError> {
        let config = crate::tls::client(Some(tls), &[])?;
        Ok(Client {
            connector: TlsConnector::from(Arc::new(config)),
            name: crate::tls::server_name(tls, host)?,
        })
    }

    pub(super) async fn connect(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        self.connector.connect(self.name.clone(), stream).await
    }
}
