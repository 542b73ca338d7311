//! The runner's own lines in a job's output.

use std::{
    io::{self, Write as _},
    os::fd::AsFd,
    time::Duration,
};

/// Adds a line to the job's output.
pub(crate) fn print_status(text: &str) {
    // A write fails only if the worker is gone, and then this process is about to be killed.
    let _ = writeln!(io::stderr(), "mvm-ci: {text}");
}

/// Waits briefly until the worker has read all of a stream, so that the other cannot overtake it.
pub(crate) async fn until_read(stream: impl AsFd) {
    let read = async {
        while rustix::io::ioctl_fionread(&stream).is_ok_and(|bytes| bytes > 0) {
            mvm_clock::sleep(Duration::from_millis(1)).await;
        }
    };
    let _ = mvm_clock::timeout(Duration::from_secs(1), read).await;
}
