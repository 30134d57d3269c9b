//! The servers that run on this machine, and the local services behind their sessions.
//!
//! Nothing here opens a connection, but all of it reads /proc and can block.

#[cfg(test)]
mod fixture;
mod names;
mod origins;
mod resolver;
mod servers;
mod target;

use std::path::PathBuf;

use qd_host_model::Sample;
use qd_host_sampler::{Sampler, SamplerConfig, infer_owners};
use qd_services::{ContainerNames, ServiceFinder};

pub(crate) use self::{names::unknown_origin, resolver::LOCAL_CLIENT};
pub use self::{
    origins::Origins,
    resolver::Resolver,
    servers::{describe_process, find_again, find_servers, product_of, servers_in},
    target::{TargetError, find_server, resolve_target},
};

/// Returns the directory that stands for the machine in tests. Only the servers that work in it count.
fn test_root() -> Option<PathBuf> {
    std::env::var_os("QD_TEST_MACHINE").map(PathBuf::from)
}

/// Takes a sample in which a hidden socket has its likely owner, and looks up the names of its new containers.
fn take_sample(names: &mut ContainerNames) -> Sample {
    let config = SamplerConfig {
        systemctl: None,
        ..SamplerConfig::default()
    };
    let mut sample = Sampler::new(config).sample_once();
    if !qd_root::is_root() {
        infer_owners(&mut sample);
    }
    if test_root().is_none() {
        names.update(&sample);
    }
    sample
}

fn finder<'a>(sample: &'a Sample, names: &'a ContainerNames) -> ServiceFinder<'a> {
    ServiceFinder::new(sample).with_container_names(|id| names.get(id))
}
