//! Clients of a Turborepo remote cache and of the Remote Execution API.
