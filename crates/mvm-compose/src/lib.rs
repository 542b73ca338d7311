//! Reads compose files.
