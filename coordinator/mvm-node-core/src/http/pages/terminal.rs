//! Splits a job's output into lines, with their colours and times. Of the cursor's movements, only
//! the return to the start of a line has an effect.

use std::mem;

use anstyle_parse::{Params, Parser, Perform};
use maud::{Output, ToHtml, html};
use mvm_queue_core::{Stream, UnixMillis};

use crate::worker::FIRST_BYTES;

/// Output after this many changes of style is plain, which bounds the size of a page.
const SPANS_MAX: usize = 50_000;

/// Both streams of an attempt, in the order of their chunks.
#[derive(Default)]
pub(super) struct Terminal {
    screen: Screen,
    /// A chunk may end within a character or a sequence, and a chunk of the other stream may follow.
    streams: [(Parser, Style); 2],
    stream_bytes: [usize; 2],
}

/// The time at which a node received some output.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) struct Received {
    pub(super) at_ms: i64,
    /// Whether the worker may have held it back, as it does with the end of a long output.
    pub(super) is_late: bool,
}

impl Terminal {
    pub(super) fn write(&mut self, stream: Stream, at: UnixMillis, bytes: &[u8]) {
        let index = usize::from(stream == Stream::Stderr);
        self.stream_bytes[index] += bytes.len();
        self.screen.now = Received {
            at_ms: at.0,
            is_late: self.stream_bytes.iter().any(|bytes| *bytes >= FIRST_BYTES),
        };
        let (parser, style) = &mut self.streams[index];
        self.screen.style = *style;
        for byte in bytes {
            parser.advance(&mut self.screen, *byte);
        }
        *style = self.screen.style;
    }

    pub(super) fn last_line(&self) -> Option<&str> {
        self.screen.text.trim_end().lines().next_back()
    }

    pub(super) fn text(&self) -> &str {
        &self.screen.text
    }

    pub(super) fn lines(&self) -> impl Iterator<Item = Line<'_>> {
        let (screen, mut next) = (&self.screen, 0);
        screen.text.split_terminator('\n').map(move |text| {
            let (start, end) = (next, next + text.len());
            next = end + 1;
            Line { screen, start, end }
        })
    }
}

/// A line, without its end.
pub(super) struct Line<'a> {
    screen: &'a Screen,
    start: usize,
    end: usize,
}

impl Line<'_> {
    /// Returns the time of its first character.
    pub(super) fn received(&self) -> Received {
        self.screen.times.at(self.start).0
    }
}

impl ToHtml for Line<'_> {
    fn append_html_to(&self, output: &mut Output) {
        let mut start = self.start;
        while start < self.end {
            let (style, end) = self.screen.styles.at(start);
            let text = &self.screen.text[start..end.min(self.end)];
            match style.css() {
                Some(css) => output.push(html! { span style=(css) { (text) } }),
                None => output.push(text),
            }
            start = end;
        }
        // Browsers leave an element without text out of a copy.
        if self.start >= self.end {
            output.push('\n');
        }
    }
}

/// An attribute of each character, as the offsets at which its value changes.
#[derive(Default)]
struct Runs<T>(Vec<(usize, T)>);

impl<T: Copy + PartialEq> Runs<T> {
    fn push(&mut self, offset: usize, value: T) {
        if self.0.last().is_none_or(|(_, last)| *last != value) {
            self.0.push((offset, value));
        }
    }

    fn truncate(&mut self, offset: usize) {
        let kept = self.0.partition_point(|(start, _)| *start < offset);
        self.0.truncate(kept);
    }

    /// Returns the value of an existing character, and the offset of the next change.
    fn at(&self, offset: usize) -> (T, usize) {
        let next = self.0.partition_point(|(start, _)| *start <= offset);
        let end = self.0.get(next).map_or(usize::MAX, |(start, _)| *start);
        (self.0[next - 1].1, end)
    }
}

#[derive(Default)]
struct Screen {
    text: String,
    styles: Runs<Style>,
    times: Runs<Received>,
    style: Style,
    now: Received,
    line_start: usize,
    /// Whether the next character replaces the line.
    has_returned: bool,
}

impl Screen {
    fn clear_line(&mut self) {
        self.text.truncate(self.line_start);
        self.styles.truncate(self.line_start);
        self.times.truncate(self.line_start);
    }
}

impl Perform for Screen {
    fn print(&mut self, character: char) {
        if mem::take(&mut self.has_returned) {
            self.clear_line();
        }
        let style = if self.styles.0.len() < SPANS_MAX {
            self.style
        } else {
            Style::default()
        };
        self.styles.push(self.text.len(), style);
        self.times.push(self.text.len(), self.now);
        self.text.push(character);
    }

    fn execute(&mut self, byte: u8) {
        match byte {
            b'\n' => {
                self.has_returned = false;
                self.print('\n');
                self.line_start = self.text.len();
            }
            b'\r' => self.has_returned = true,
            b'\t' => self.print('\t'),
            _ => {}
        }
    }

    fn csi_dispatch(&mut self, params: &Params, intermediates: &[u8], ignore: bool, action: u8) {
        match (action, params.iter().next()) {
            _ if ignore || !intermediates.is_empty() => {}
            (b'm', _) => self.style.apply(params),
            (b'G', Some([0 | 1])) => self.has_returned = true,
            (b'K', mode) if self.has_returned || mode == Some(&[2]) => self.clear_line(),
            _ => {}
        }
    }
}

#[derive(Clone, Copy, Default, PartialEq)]
struct Style {
    foreground: Option<Colour>,
    background: Option<Colour>,
    bold: bool,
    dim: bool,
    italic: bool,
    underline: bool,
}

impl Style {
    /// Applies a "select graphic rendition" sequence.
    fn apply(&mut self, params: &Params) {
        let mut params = params.iter();
        while let Some(&[code, ref rest @ ..]) = params.next() {
            match code {
                0 => *self = Self::default(),
                1 => self.bold = true,
                2 => self.dim = true,
                22 => (self.bold, self.dim) = (false, false),
                3 | 23 => self.italic = code == 3,
                4 | 24 => self.underline = code == 4 && rest != [0],
                30..=37 => self.foreground = Colour::indexed(code - 30),
                90..=97 => self.foreground = Colour::indexed(code - 90 + 8),
                38 => self.foreground = Colour::extended(rest, &mut params),
                39 => self.foreground = None,
                40..=47 => self.background = Colour::indexed(code - 40),
                100..=107 => self.background = Colour::indexed(code - 100 + 8),
                48 => self.background = Colour::extended(rest, &mut params),
                49 => self.background = None,
                // The colour of underlines is not shown, but its arguments are no codes.
                58 => _ = Colour::extended(rest, &mut params),
                _ => {}
            }
        }
    }

    fn css(self) -> Option<String> {
        let colours = [("color", self.foreground), ("background", self.background)];
        let mut css: String = colours
            .into_iter()
            .filter_map(|(name, colour)| Some(format!("{name}:#{:06x};", colour?.0)))
            .collect();
        let effects = [
            (self.bold, "font-weight:700;"),
            (self.dim, "opacity:.7;"),
            (self.italic, "font-style:italic;"),
            (self.underline, "text-decoration:underline;"),
        ];
        css.extend(
            effects
                .into_iter()
                .filter_map(|(is_set, rule)| is_set.then_some(rule)),
        );
        (!css.is_empty()).then_some(css)
    }
}

/// `0xRRGGBB`
#[derive(Clone, Copy, PartialEq)]
struct Colour(u32);

impl Colour {
    /// The 16 basic colours, readable on the dark background of the output.
    const BASIC: [u32; 16] = [
        0x555c66, 0xf47870, 0x50c070, 0xdcb050, 0x68a8f8, 0xc890f0, 0x48c4cc, 0xc8d0d8, 0x8890a0,
        0xffa098, 0x78e090, 0xf0d070, 0x90c4ff, 0xe0b0ff, 0x78e0e8, 0xffffff,
    ];

    fn rgb(channels: [u16; 3]) -> Self {
        Self(channels.into_iter().fold(0, |colour, channel| {
            (colour << 8) | u32::from(channel.min(255))
        }))
    }

    /// A colour of xterm's palette: the basic ones, a cube, and greys.
    fn indexed(index: u16) -> Option<Self> {
        const LEVELS: [u16; 6] = [0, 95, 135, 175, 215, 255];
        match index {
            0..16 => Some(Self(Self::BASIC[usize::from(index)])),
            16..232 => Some(Self::rgb(
                [36, 6, 1].map(|step| LEVELS[usize::from((index - 16) / step % 6)]),
            )),
            232..256 => Some(Self::rgb([8 + (index - 232) * 10; 3])),
            _ => None,
        }
    }

    /// The arguments follow colons, in `attached`, or else semicolons, in `params`.
    fn extended<'a>(
        attached: &[u16],
        params: &mut impl Iterator<Item = &'a [u16]>,
    ) -> Option<Self> {
        let mut next = || params.next()?.first().copied();
        match *attached {
            [5, index] => Self::indexed(index),
            [2, .., red, green, blue] => Some(Self::rgb([red, green, blue])),
            [] => match next()? {
                5 => Self::indexed(next()?),
                2 => Some(Self::rgb([next()?, next()?, next()?])),
                _ => None,
            },
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: UnixMillis = UnixMillis(0);

    fn rendered(terminal: &Terminal) -> String {
        Vec::from_iter(terminal.lines().map(|line| line.to_html().into_string())).join("|")
    }

    #[test]
    fn a_line_has_the_time_of_its_first_visible_character() {
        let mut terminal = Terminal::default();
        let long = "x".repeat(FIRST_BYTES);
        for (at, text) in (1..).zip(["a\nb", "b\n", "\n10%", "\r99%\nc", &long, "\nend"]) {
            terminal.write(Stream::Stdout, UnixMillis(at), text.as_bytes());
        }
        let times = terminal.lines().map(|line| line.received());
        let (times, late): (Vec<_>, Vec<_>) = times.map(|it| (it.at_ms, it.is_late)).unzip();
        assert_eq!(times, [1, 1, 3, 4, 4, 6]);
        assert_eq!(late, [false, false, false, false, false, true]);
    }

    #[test]
    fn output_is_rendered_wherever_its_chunks_end() {
        for (output, expected) in [
            ("<b>✓\t&", "&lt;b&gt;✓\t&amp;"),
            (
                "\x1b[1;31ma\x1b[mb",
                r#"<span style="color:#f47870;font-weight:700;">a</span>b"#,
            ),
            (
                "\x1b[38;5;208;48;2;1;2;3ma",
                r#"<span style="color:#ff8700;background:#010203;">a</span>"#,
            ),
            (
                "\x1b[38:2::1:2:999ma",
                r#"<span style="color:#0102ff;">a</span>"#,
            ),
            ("\x1b[38;5;999m\x1b[48;2m\x1b[>4;1ma", "a"),
            ("a\r\n\x1b[32m10%\x1b[0m\r99%\r", "a|99%"),
            (
                "\x1b[2ma\nb",
                r#"<span style="opacity:.7;">a</span>|<span style="opacity:.7;">b</span>"#,
            ),
            ("a\r\x1b[K\nb\x1b[K", "\n|b"),
            ("\x1b]8;;javascript:x\x07a\0", "a"),
        ] {
            let mut terminal = Terminal::default();
            for byte in output.bytes() {
                terminal.write(Stream::Stdout, AT, &[byte]);
                terminal.write(Stream::Stderr, AT, b"\x1b[4m");
            }
            assert_eq!(rendered(&terminal), expected, "{output:?}");
        }
    }

    #[test]
    fn too_many_styles_lose_no_text() {
        let mut terminal = Terminal::default();
        terminal.write(Stream::Stdout, AT, &b"\x1b[31mX\x1b[32mX".repeat(SPANS_MAX));
        let html = rendered(&terminal);
        assert_eq!(html.matches("style").count(), SPANS_MAX);
        assert_eq!(html.matches('X').count(), 2 * SPANS_MAX);
    }
}
