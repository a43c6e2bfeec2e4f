//! A DNS server for the catalog.
