//! The journal of a machine with systemd: written to the run folder as it is, and heard on the machine's console, where
//! scripts of the NixOS test driver wait for what services say.
//!
//! journald could forward it to the serial port itself. That port is slow under an emulator, and journald would wait for it.

use mvm_machine::console::{Console, OpenConsole};

/// Prints it as [`as_on_console`] reads it.
pub(crate) const COMMAND: &str =
    "/usr/bin/journalctl --follow --lines=all --boot --output=short-precise";
/// In front of what is said: month, day, time and host.
const STAMP_WORDS: usize = 4;
/// Who says what the kernel says. Its errors are on the serial port already.
const KERNEL: &str = "kernel: ";
/// How far back they are looked for there. The journal is behind the serial port by far less.
const LINES_BACK: usize = 50;

/// A console that hears a journal.
pub(crate) struct Hearing {
    console: Console,
    open: OpenConsole,
}

impl Hearing {
    pub(crate) async fn open(console: Console) -> std::io::Result<Hearing> {
        let open = console.open().await?;
        Ok(Hearing { console, open })
    }

    /// Takes lines of the journal.
    pub(crate) async fn hear(&mut self, lines: &[String]) {
        let said = lines.iter().filter_map(|line| as_on_console(line));
        let said = said.filter(|line| !self.is_known(line)).map(str::to_owned);
        let said: Vec<String> = said.collect();
        if !said.is_empty() {
            self.open.say(said).await;
        }
    }

    fn is_known(&self, line: &str) -> bool {
        line.strip_prefix(KERNEL).is_some_and(|message| {
            let said = self.console.tail(LINES_BACK);
            said.iter()
                .any(|line| !line.starts_with(KERNEL) && line.ends_with(message))
        })
    }
}

/// A line without what the console's recording says better. Further lines of one message are indented by as much.
fn as_on_console(line: &str) -> Option<&str> {
    if line.starts_with("-- ") {
        return None;
    }
    match line.starts_with(' ') {
        true => Some(line.trim_start()),
        false => line.splitn(STAMP_WORDS + 1, ' ').nth(STAMP_WORDS),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[tokio::test]
    async fn the_console_hears_each_line_once() {
        let folder = tempfile::tempdir().unwrap();
        let console = Console::new(folder.path().join("console"), Instant::now());
        let on_port = ["[   12.345678] disk on fire".to_owned()];
        console.open().await.unwrap().say(on_port.into()).await;
        let journal = [
            "-- Boot 0123456789abcdef0123456789abcdef --",
            "Dec 08 02:23:07.012345 one kernel: disk on fire",
            "Dec 08 02:23:07.012346 one kernel: eth1: up",
            "Dec 08 02:23:07.012347 one kernel: eth1: up",
            "Dec 08 02:23:07.012348 one nginx[12]: two",
            "                                      lines",
        ];
        let mut hearing = Hearing::open(console.clone()).await.unwrap();
        hearing.hear(&journal.map(str::to_owned)).await;
        let expected = [
            "[   12.345678] disk on fire",
            "kernel: eth1: up",
            "kernel: eth1: up",
            "nginx[12]: two",
            "lines",
        ];
        assert_eq!(console.tail(9), expected);
    }
}
