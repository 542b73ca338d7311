//! The terminal on which a run shows its spinners. What they show is decided by [`mvm_lab::report::terminal`].

use std::{
    io::{self, IsTerminal},
    sync::atomic::{AtomicBool, Ordering},
};

use console::Term;
use indicatif::{MultiProgress, ProgressDrawTarget, TermLike};

/// Redraws per second, as indicatif has it by default.
const REFRESH_RATE: u8 = 20;

/// Returns the spinners of a run, if a terminal has all of its output.
pub(super) fn live() -> Option<MultiProgress> {
    let on_terminal = io::stdout().is_terminal() && !ProgressDrawTarget::stderr().is_hidden();
    on_terminal.then(|| {
        let terminal = Box::new(Closable {
            terminal: Term::buffered_stderr(),
            is_closed: AtomicBool::new(false),
        });
        MultiProgress::with_draw_target(ProgressDrawTarget::term_like_with_hz(
            terminal,
            REFRESH_RATE,
        ))
    })
}

/// A terminal that may hang up. indicatif panics when a write fails, and the run would then get no verdict.
#[derive(Debug)]
struct Closable {
    terminal: Term,
    is_closed: AtomicBool,
}

impl Closable {
    /// Writes nothing after the first failure: the buffer would only grow.
    fn draw(&self, draw: impl FnOnce(&Term) -> io::Result<()>) -> io::Result<()> {
        if !self.is_closed.load(Ordering::Relaxed) && draw(&self.terminal).is_err() {
            self.is_closed.store(true, Ordering::Relaxed);
        }
        Ok(())
    }
}

impl TermLike for Closable {
    fn flush(&self) -> io::Result<()> {
        self.draw(Term::flush)
    }

    fn width(&self) -> u16 {
        self.terminal.width()
    }

    fn height(&self) -> u16 {
        self.terminal.height()
    }

    fn move_cursor_up(&self, lines: usize) -> io::Result<()> {
        self.draw(|terminal| terminal.move_cursor_up(lines))
    }

    fn move_cursor_down(&self, lines: usize) -> io::Result<()> {
        self.draw(|terminal| terminal.move_cursor_down(lines))
    }

    fn move_cursor_right(&self, columns: usize) -> io::Result<()> {
        self.draw(|terminal| terminal.move_cursor_right(columns))
    }

    fn move_cursor_left(&self, columns: usize) -> io::Result<()> {
        self.draw(|terminal| terminal.move_cursor_left(columns))
    }

    fn write_line(&self, line: &str) -> io::Result<()> {
        self.draw(|terminal| terminal.write_line(line))
    }

    fn write_str(&self, text: &str) -> io::Result<()> {
        self.draw(|terminal| terminal.write_str(text))
    }

    fn clear_line(&self) -> io::Result<()> {
        self.draw(Term::clear_line)
    }
}
