//! Container images: pulled from registries or read from archives, and merged into one root.
