//! Collects the secrets with which a service is started.

use qd_host_model::Sample;
use qd_inspect::{ProcessDir, config::words};
use qd_redact::{SecretValues, detach_locations};

use super::{Launch, launch::Precedence};

impl Launch {
    /// Reads how a process that is in no sample was started. Returns `None` until `execve` has set its arguments.
    pub(crate) fn from_pid(pid: u32, name: &str) -> Option<Self> {
        let dir = ProcessDir::new(pid);
        let command = Some(dir.command().join(" ")).filter(|command| !command.is_empty())?;
        Some(Self {
            name: name.to_owned(),
            command,
            environment: dir.text("environ").replace('\0', "\n"),
            directory: dir.cwd().unwrap_or_else(|| "/".to_owned()),
            uid: Some(dir.credentials()?.uid),
            pid: Some(pid),
            ..Self::default()
        })
    }

    /// Returns the secrets of its environment. No file is read.
    pub(crate) fn environment_secrets(&self) -> SecretValues {
        let mut secrets = SecretValues::default();
        let environment = detach_locations(&self.environment);
        // A process has its variables as they are, whereas a unit or supervisor quotes them.
        if self.pid.is_some() {
            environment.lines().for_each(|variable| secrets.add_variable(variable));
        } else {
            secrets.add_settings(&environment);
        }
        self.with_names(secrets)
    }

    /// Returns the secrets of its environment, arguments, configuration and scripts.
    pub(crate) fn secrets(&self, sample: &Sample) -> SecretValues {
        let mut secrets = self.environment_secrets();
        secrets.add_settings(&detach_locations(&self.command));
        self.read_files(&mut self.reader(sample), &mut |precedence, _, text| {
            let text = detach_locations(text);
            if precedence == Precedence::Script {
                secrets.add_script(&text);
            } else {
                secrets.add_settings(&text);
            }
        });
        self.with_names(secrets)
    }

    fn with_names(&self, mut secrets: SecretValues) -> SecretValues {
        let scripts = words(&self.command).filter(|word| super::is_script(word));
        let names = [self.name.as_str(), self.directory.as_str()].into_iter().chain(scripts);
        names.for_each(|name| secrets.add_name(name));
        secrets
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use qd_redact::redact_known_values;

    use super::*;

    #[test]
    fn the_secrets_of_a_stopped_unit_come_from_all_its_settings() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().to_str().unwrap();
        let unit = "[Service]\nExecStart=/usr/bin/python3 DIR/app.py --config DIR/app.ini --token Aq1sWd2eFr3t\n\
            Environment=\"DB_PASSWORD=Bg4hYj5uKi6l\" MQ_PASSWORD=warehouse\nEnvironmentFile=DIR/env\n";
        for (name, text) in [
            ("warehouse.service", unit),
            ("env", "CACHE_URL='redis://:Cz7xSv8b#Dn9mEp0o@cache'\n"),
            ("app.ini", "[mail]\npassword = Ew2rTy4uIo6p\n"),
            ("app.py", "SECRET_KEY = 'Fa3sDf5gHj7k'\n"),
        ] {
            fs::write(dir.path().join(name), text.replace("DIR", root)).unwrap();
        }
        let sample = Sample::default();
        let launch = Launch::from_unit_in(&sample, "warehouse.service", &[root]);
        launch.secrets(&sample).install();
        assert_eq!(
            redact_known_values("warehouse: Aq1sWd2eFr3t Bg4hYj5uKi6l Cz7xSv8b Ew2rTy4uIo6p Fa3sDf5gHj7k"),
            format!("warehouse:{}", " [redacted]".repeat(5))
        );
    }

    #[test]
    fn a_location_under_the_name_of_a_secret_stays_readable() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().to_str().unwrap();
        let unit = "[Service]\nExecStart=/usr/bin/gateway --config DIR/gateway.json --auth=10.20.30.40:9000\n\
            Environment=SERVICE_AUTH=http://127.0.0.1:9002 APP_CREDENTIALS=certs/service-account.json\n\
            Environment=DB_SECRET=postgres://shop:Hn5jMk7lQw9e@orders.internal:5432/shop\n\
            Environment=HOOK_SECRET=https://hooks.example/Rt6yUi8oPa1sDf3gHj\n";
        fs::write(dir.path().join("gateway.service"), unit.replace("DIR", root)).unwrap();
        let config = r#"{"auth": "ldap.corp.example:636", "secret": "amqp://app:Zx2cVb4nMq6w@queue.internal/jobs"}"#;
        fs::write(dir.path().join("gateway.json"), config).unwrap();
        let sample = Sample::default();
        let launch = Launch::from_unit_in(&sample, "gateway.service", &[root]);
        launch.secrets(&sample).install();
        let mut running = launch.clone();
        running.pid = Some(1);
        running.environment = "A_AUTH=http://127.0.0.1:9003\nA_SECRET=redis://:Lk1jHg3fDs5a@cache.internal:6379".into();
        running.environment_secrets().install();

        let locations = "http://127.0.0.1:8001/ 10.20.30.40 orders.internal:5432 ldap.corp.example:636 queue.internal \
            cache.internal:6379 certs/service-account.json";
        assert_eq!(redact_known_values(locations), locations);
        for secret in ["Hn5jMk7lQw9e", "Rt6yUi8oPa1sDf3gHj", "Zx2cVb4nMq6w", "Lk1jHg3fDs5a"] {
            assert_eq!(redact_known_values(secret), "[redacted]");
        }
    }
}
