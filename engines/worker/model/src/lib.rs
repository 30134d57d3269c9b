//! The requests, responses and services that Workers and their hosts exchange.
