//! Loads tests, and adds up the episodes of hunts.
