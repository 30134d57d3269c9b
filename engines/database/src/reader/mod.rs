//! The statements behind the sessions and the verdict.
//!
//! A [`Reader`] lists a server's sessions, and an [`Observation`] collects its samples for the rules. [`Titles`] stands
//! in for both where PostgreSQL admits no login. Nothing here judges.

pub(crate) mod mysql;
mod observation;
mod pgbouncer;
pub(crate) mod postgres;
mod queues;
mod sample;
pub mod stamps;
#[cfg(test)]
pub(crate) mod tests;
mod titles;

use self::{mysql::MySqlReader, sample::Sample, stamps::StampExpressions};
pub use self::{
    observation::{Observation, SetOrigins, repeat},
    sample::Gap,
    titles::Titles,
};
pub(crate) use self::{
    observation::{Table, WINDOW},
    postgres::usable_connections,
    sample::{MAX_SESSIONS, Samples},
};
use crate::{
    Result,
    connection::{Client, ConnectOptions, Target},
    model::{Pool, Product, ServerInfo, Session},
    statement::StatementCache,
};

/// A connection whose login can see all sessions.
pub struct Reader {
    client: Client,
    statements: StatementCache,
    mysql: MySqlReader,
    gaps: Vec<Gap>,
    pools: Vec<Pool>,
}

impl Reader {
    /// Logs in. Fails with [`Unprivileged`](crate::DatabaseError::Unprivileged) if the login sees only its own sessions.
    pub fn open(target: &Target, options: ConnectOptions) -> Result<Self> {
        let mut client = Client::connect(target, &options)?;
        let mut mysql = MySqlReader::default();
        match client.server().product {
            Product::Postgres => postgres::check_privileges(&mut client)?,
            Product::MySql | Product::MariaDb => mysql.prepare(&mut client)?,
            Product::PgBouncer => {}
        }
        Ok(Self {
            client,
            statements: StatementCache::default(),
            mysql,
            gaps: Vec::new(),
            pools: Vec::new(),
        })
    }

    /// Returns the connection, for the other views.
    pub fn client(&mut self) -> &mut Client {
        &mut self.client
    }

    /// Returns the server that the connection has reached.
    pub fn server(&self) -> &ServerInfo {
        self.client.server()
    }

    /// Returns the expressions that give this reader's stamps. PgBouncer has no SQL.
    pub fn stamps(&self) -> Option<StampExpressions> {
        match self.server().product {
            Product::Postgres => Some(stamps::POSTGRES),
            Product::MariaDb => Some(stamps::MARIADB),
            Product::MySql if self.mysql.has_events() => Some(stamps::MYSQL),
            Product::MySql => Some(stamps::MYSQL_WITHOUT_EVENTS),
            Product::PgBouncer => None,
        }
    }

    /// Returns the sessions other than this one, without their origins. [`Self::gaps`] then has what they lack.
    pub fn sessions(&mut self) -> Result<Vec<Session>> {
        let sample = self.sample()?;
        self.gaps = sample.gaps;
        self.pools = sample.pools;
        Ok(sample.sessions)
    }

    /// Returns what the latest call of [`Self::sessions`] could not read, such as the sessions beyond 20,000.
    pub fn gaps(&self) -> &[Gap] {
        &self.gaps
    }

    /// Returns PgBouncer's pools at the latest call of [`Self::sessions`].
    pub fn pools(&self) -> &[Pool] {
        &self.pools
    }

    fn sample(&mut self) -> Result<Sample> {
        self.statements.start_sample();
        match self.server().product {
            Product::Postgres => postgres::sample(&mut self.client, &mut self.statements),
            Product::MySql | Product::MariaDb => self.mysql.sample(&mut self.client, &mut self.statements),
            Product::PgBouncer => pgbouncer::sample(&mut self.client),
        }
    }
}
