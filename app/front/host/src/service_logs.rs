//! Offers the units and programs of this machine, with their logs, to the log pane and `qd logs`.

use qd_pane::{
    choice::test_root,
    service::SessionService,
    service_logs::{SecretReader, ServiceCatalog, ServiceFinder, has_journal},
};
use qd_service_logs::{SearchScope, logs_by_service};

use crate::discovery::{is_listed, sample_with_units};

pub(crate) const FINDER: ServiceFinder = ServiceFinder::new(find);
pub(crate) const SECRETS: SecretReader = SecretReader::new(read_secrets);
pub(crate) const ROOT_SECRETS: SessionService = SessionService::new(qd_root::secrets::SERVICE, qd_root::secrets::relay);

fn read_secrets() {
    qd_watch::read_service_secrets(
        |pid| is_listed(Some(pid)),
        |sample| {
            if test_root().is_some() {
                sample.units = Default::default();
            }
        },
    );
    qd_root::secrets::refresh();
}

fn find(catalog: &mut ServiceCatalog) {
    let includes = |pid: u32| is_listed(Some(pid));
    let mut scope = SearchScope::new(&includes);
    scope.has_idle_units = test_root().is_none();
    scope.has_journal = has_journal();
    scope.hidden_directory = |process| qd_host_discovery::inspect(process.id).ok()?.cwd;
    let found = logs_by_service(&sample_with_units(), &scope, &mut catalog.gaps);
    catalog.services.extend(found);
}
