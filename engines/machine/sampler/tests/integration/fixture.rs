//! A machine made of files.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use qd_host_model::Sample;
use qd_host_sampler::{Sampler, SamplerConfig};
use tempfile::TempDir;

pub(crate) struct Fixture(TempDir);

impl Fixture {
    pub(crate) fn new() -> Self {
        let fixture = Self(tempfile::tempdir().unwrap());
        fixture.write("proc/uptime", "1000.50 1900.00\n");
        fixture
    }

    pub(crate) fn path(&self, path: impl AsRef<Path>) -> PathBuf {
        self.0.path().join(path)
    }

    pub(crate) fn write(&self, path: impl AsRef<Path>, content: impl AsRef<[u8]>) {
        let path = self.path(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    pub(crate) fn link(&self, path: &str, target: &str) {
        fs::create_dir_all(self.path(path).parent().unwrap()).unwrap();
        std::os::unix::fs::symlink(target, self.path(path)).unwrap();
    }

    /// Adds a sleeping child of init with 2.5 s of CPU time.
    pub(crate) fn process(&self, pid: u32, name: &[u8], start_ticks: u64) {
        let rest = format!(") S 1 7 7 0 -1 4194560 10 0 3 0 200 50 4 1 20 -5 2 0 {start_ticks} 8192000 100\n");
        self.write(
            format!("proc/{pid}/stat"),
            [format!("{pid} (").as_bytes(), name, rest.as_bytes()].concat(),
        );
    }

    pub(crate) fn config(&self) -> SamplerConfig {
        SamplerConfig {
            proc_root: self.path("proc"),
            sys_root: self.path("sys"),
            systemctl: None,
        }
    }

    pub(crate) fn sampler(&self) -> Sampler {
        Sampler::new(self.config())
    }

    /// Returns a sample that has the results of the workers, however busy the machine is.
    pub(crate) fn sample(&self) -> Sample {
        let mut sampler = self.sampler();
        sampler.sample();
        sampler.wait_for_workers(Duration::from_secs(60));
        sampler.sample()
    }
}

/// Takes samples until `find` returns something.
#[track_caller]
pub(crate) fn sample_until<T>(sampler: &mut Sampler, mut find: impl FnMut(&Sample) -> Option<T>) -> T {
    let deadline = Instant::now() + Duration::from_secs(90);
    loop {
        let sample = sampler.sample();
        if let Some(found) = find(&sample) {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out; notices: {:?}", sample.notices);
        std::thread::sleep(Duration::from_millis(40));
    }
}

pub(crate) fn has_notice(sample: &Sample, text: &str) -> bool {
    sample.notices.iter().any(|notice| notice.contains(text))
}
