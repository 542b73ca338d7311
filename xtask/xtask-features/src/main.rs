//! Cargo chooses the features of each dependency from the packages that a command selects, and
//! compiles it again for each choice. xtask therefore selects this package too, and never builds
//! it. The tests in `xtask/src/build.rs` name any dependency that its manifest lacks.

fn main() {}
