//! The store's client for programs outside this front.

use std::sync::Arc;

use qd_command::{KeyWriter, StoreClient};
use qd_kv_client::Client;
use qd_kv_wire::dial::Dialer;
use tokio::sync::OnceCell;

pub(crate) const STORE_CLIENT: StoreClient = StoreClient::new(writer);

fn writer(address: &str) -> KeyWriter {
    let endpoints = [address.to_owned()];
    let connected = Arc::new(OnceCell::new());
    Arc::new(move |key, value| {
        let endpoints = endpoints.clone();
        let connected = Arc::clone(&connected);
        Box::pin(async move {
            let connect = || Client::connect(&endpoints, Dialer::default(), None);
            let client = connected.get_or_try_init(connect).await?;
            client.put(key.as_bytes(), Some(value.as_bytes())).await?;
            Ok(())
        })
    })
}
