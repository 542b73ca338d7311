//! What host and guest agree on for programs that use an Antithesis SDK.
//!
//! `docs/design/assertions.md` has the design. `mvm-voidstar` repeats three of the paths.
//!
//! The random numbers are one SplitMix64 generator, which all processes map and advance atomically.
//! At each start and restore, the lab overwrites its state with a hash of the run's seed, the
//! machine's name and its counts of starts and restores. A workload resets the counts and seeds
//! again once its cluster is formed or restored, so a replay draws the numbers of the run that took
//! the checkpoint.
//!
//! A systemd generator adds `ReadWritePaths` to units that see `/run` read-only, for example by
//! `ProtectSystem=strict` or `DynamicUser`.

/// The library that SDKs load. The initramfs has it at this path too.
pub const LIBRARY: &str = "/usr/lib/libvoidstar.so";
/// The directory of the files below. A container machine has it in [`crate::container::OURS`].
pub const DIRECTORY: &str = "/run/mvm/sdk";
/// A directory that all users can write.
pub const OUTPUT: &str = "output";
/// The file whose lines go to the host.
pub const MESSAGES: &str = "output/sdk.jsonl";
/// The eight bytes from which the library draws random numbers.
pub const RANDOM: &str = "random";
/// The settings and counters of thread pauses.
pub const PAUSES: &str = "pauses";
/// A link to the agent's program, which asks for a period without faults under this name.
pub const STOP_FAULTS: &str = "stop-faults";

/// Begins a packet with a part of [`MESSAGES`] on the port of the shared directory, and is the
/// host's whole acknowledgement. FUSE messages begin with their length, which is never this large.
pub const MARKER: [u8; 4] = [0xff; 4];

/// Returns the variables that name the files in `directory`.
pub fn variables(directory: &str) -> [(&'static str, String); 3] {
    [
        ("ANTITHESIS_OUTPUT_DIR", OUTPUT),
        ("ANTITHESIS_SDK_LOCAL_OUTPUT", MESSAGES),
        ("ANTITHESIS_STOP_FAULTS", STOP_FAULTS),
    ]
    .map(|(name, file)| (name, format!("{directory}/{file}")))
}
