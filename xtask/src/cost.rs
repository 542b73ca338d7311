//! The CPU time of child processes, with that of the descendants that they waited for.

use std::fs;
use std::future::poll_fn;
use std::pin::pin;

use rustix::param::clock_ticks_per_second;

/// Awaits `work`, and also returns the CPU seconds of the children that it waited for.
///
/// The kernel adds a child's time to ours when we reap it. We have one thread, so an increase
/// during a poll of `work` is its own, even beside other futures. Tasks that it spawns do not count.
pub(crate) async fn measure<T>(work: impl Future<Output = T>) -> (T, f64) {
    let (mut work, mut seconds) = (pin!(work), 0.0);
    let measured = poll_fn(|context| {
        let before = of_all_children();
        let polled = work.as_mut().poll(context);
        seconds += of_all_children() - before;
        polled
    });
    (measured.await, seconds)
}

/// Returns the CPU seconds of all children that have ended.
pub(crate) fn of_all_children() -> f64 {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let (_, fields) = stat.rsplit_once(") ").unwrap_or_default();
    // `cutime` and `cstime` are fields 16 and 17 in proc(5), and the name is the second.
    let ticks = fields.split(' ').skip(13).take(2);
    ticks.flat_map(str::parse::<f64>).sum::<f64>() / clock_ticks_per_second() as f64
}

#[cfg(test)]
mod tests {
    use tokio::process::Command;

    #[tokio::test]
    async fn the_time_of_a_grandchild_counts() {
        let script = "(ulimit -t 1; while :; do :; done); true";
        let busy = Command::new("sh").args(["-c", script]).output();
        let (output, seconds) = super::measure(busy).await;
        assert!(output.unwrap().status.success());
        assert!(seconds > 0.5, "{seconds}");
    }
}
