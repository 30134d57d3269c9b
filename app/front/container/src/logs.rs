//! The logs of `container://NAME`.

use qd_command::{Failure, LocationResolver};
use qd_container::{ClientSet, LogLocation};
use qd_pane::log_scheme::{LogScheme, LogStream};

pub(crate) const SCHEME: LogScheme = LogScheme::new("container", |location, _| {
    let log: LogLocation = location.parse()?;
    Ok(LogStream::new(log.label(), |out, status| log.follow(out, status)))
});
pub(crate) const RESOLVER: LocationResolver = LocationResolver::new("container", resolve);

fn resolve(location: &str) -> Result<String, Failure> {
    let Some(key) = location.strip_prefix("container://").filter(|key| !key.contains('?')) else {
        return Ok(location.to_owned());
    };
    let find = async {
        let clients = ClientSet::connect(None).await?;
        let found = clients.find(key).await;
        found.map(|(_, container)| LogLocation::new(&container).to_string())
    };
    let runtime = qd_command::runtime("qd-container", 1)?;
    runtime.block_on(find).map_err(Failure::failed)
}
