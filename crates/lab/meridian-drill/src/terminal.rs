//! What a drill shows on standard error while it runs: a line per event, and on a terminal some
//! more below them that live. What it shows is kept elsewhere; nothing is decided here.

mod view;

use parking_lot::Mutex;
use std::{
    io::{IsTerminal, Write, stderr},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

pub use view::{RegionView, View};

/// Longer events are wrapped and cut. The report has all of them.
const MAX_EVENT_BYTES: usize = 200;
/// A longer silence looks like a hang, in a CI log above all.
const MAX_SILENCE_MS: u64 = 10_000;
const PLAIN: &str = "\x1b[0m";

/// Standard error of this process.
#[derive(Debug)]
pub struct Terminal {
    paint: Paint,
    /// How many lines live; held while anything is written.
    alive: Mutex<usize>,
    last_line_ms: AtomicU64,
}

/// Whether somebody looks who wants colours, or a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Paint {
    /// Lines have colours, and some of them live.
    Colours,
    /// Every line stays, as it is.
    Plain,
}

impl Paint {
    /// For `out`, and for the two variables of the environment that say whether a person wants
    /// colours, and what the terminal can do.
    pub fn of(out: &impl IsTerminal, no_color: &str, term: &str) -> Self {
        match out.is_terminal() && no_color.is_empty() && term != "dumb" {
            true => Self::Colours,
            false => Self::Plain,
        }
    }
}

/// What a line is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Colour {
    /// What stands out.
    Strong,
    /// What is as it should be.
    Good,
    /// What may become bad.
    Doubtful,
    /// What is wrong.
    Bad,
    /// What matters less.
    Dim,
    /// Everything else.
    None,
}

impl Colour {
    fn code(self) -> &'static str {
        match self {
            Self::Strong => "\x1b[1m",
            Self::Good => "\x1b[32m",
            Self::Doubtful => "\x1b[33m",
            Self::Bad => "\x1b[1;31m",
            Self::Dim => "\x1b[2m",
            Self::None => "",
        }
    }

    /// The text in this colour, where there are any.
    pub fn paint(self, paint: Paint, text: &str) -> String {
        match (paint, self) {
            (Paint::Plain, _) | (_, Self::None) => text.to_owned(),
            (Paint::Colours, colour) => format!("{}{text}{PLAIN}", colour.code()),
        }
    }
}

/// A line and its colour.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    text: String,
    colour: Colour,
}

impl Line {
    /// A line that wraps could not be taken back.
    fn cut(mut self) -> Self {
        if let Some((end, _)) = self.text.char_indices().nth(view::COLUMNS) {
            self.text.truncate(end);
        }
        self
    }
}

impl Terminal {
    /// Shows everything in this way.
    pub fn new(paint: Paint) -> Self {
        Self {
            paint,
            alive: Mutex::new(0),
            last_line_ms: AtomicU64::new(0),
        }
    }

    /// A line that stays.
    pub fn event(&self, at_ms: u64, text: &str) {
        self.last_line_ms.store(at_ms, Relaxed);
        let text = match text.len() > MAX_EVENT_BYTES {
            true => meridian_report::text::brief(text, "    "),
            false => text.to_owned(),
        };
        self.write(&format!("{}\n", line(self.paint, at_ms, &text)), 0);
    }

    /// Prints a line if there has been none for a while.
    pub fn heartbeat(&self, at_ms: u64, text: &str) {
        if at_ms >= self.last_line_ms.load(Relaxed) + MAX_SILENCE_MS {
            self.event(at_ms, &format!("still running: {text}"));
        }
    }

    /// Redraws the live lines on a terminal, and prints a heartbeat elsewhere.
    pub fn show(&self, view: &View) {
        if self.paint == Paint::Colours {
            let lines = view.lines();
            let text: Vec<String> = lines
                .iter()
                .map(|line| line.colour.paint(self.paint, &line.text))
                .collect();
            self.write(&text.join("\n"), lines.len());
        } else {
            self.heartbeat(view.at_ms, &view.calls);
        }
    }

    /// Takes the lines that live away.
    pub fn clear(&self) {
        self.write("", 0);
    }

    fn write(&self, text: &str, lives: usize) {
        let mut alive = self.alive.lock();
        let back = take_back(std::mem::replace(&mut *alive, lives));
        if cfg!(test) {
            // The test harness captures only this macro, which panics on a closed pipe.
            return eprint!("{text}");
        }
        let mut out = stderr().lock();
        let _ = write!(out, "{back}{text}").and_then(|()| out.flush());
    }
}

/// Removes so many lines, with the cursor at the end of the last.
fn take_back(lines: usize) -> String {
    match lines {
        0 => String::new(),
        1 => "\r\x1b[J".to_owned(),
        lines => format!("\r\x1b[{}A\x1b[J", lines - 1),
    }
}

fn stamp(at_ms: u64) -> String {
    format!("{:>7.1} s  ", at_ms as f64 / 1_000.0)
}

/// Steps stand out, and what they bring about is below them.
fn line(paint: Paint, at_ms: u64, text: &str) -> String {
    let stamp = stamp(at_ms);
    let colour = match text {
        text if text.starts_with("step ") => Colour::Strong,
        text if text.starts_with("VIOLATION") || text.starts_with("stopped: ") => Colour::Bad,
        _ => Colour::None,
    };
    let indent = if text.starts_with("step ") { "" } else { "  " };
    format!("{stamp}{indent}{}", colour.paint(paint, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_stand_out_and_events_are_below_them() {
        let step = "step 3 of 14: kill = \"lost\"";
        assert_eq!(
            line(Paint::Plain, 13_234, step),
            format!("   13.2 s  {step}")
        );
        assert_eq!(
            line(Paint::Plain, 950, "it serves"),
            "    0.9 s    it serves"
        );
        assert_eq!(
            line(Paint::Colours, 13_234, step),
            format!("   13.2 s  \x1b[1m{step}{PLAIN}")
        );
    }

    #[test]
    fn a_heartbeat_follows_every_ten_seconds_of_silence() {
        let terminal = Terminal::new(Paint::Plain);
        terminal.event(3_000, "decrypting");
        let printed = (4..40).filter(|second| {
            terminal.heartbeat(second * 1_000, "");
            terminal.last_line_ms.load(Relaxed) == second * 1_000
        });
        assert_eq!(Vec::from_iter(printed), [13, 23, 33]);
    }

    #[test]
    fn only_what_is_wrong_is_red() {
        assert!(line(Paint::Colours, 0, "VIOLATION x").contains(Colour::Bad.code()));
        assert!(!line(Paint::Colours, 0, "it serves").contains('\x1b'));
        assert!(!line(Paint::Plain, 0, "VIOLATION x").contains('\x1b'));
    }

    #[test]
    fn lines_that_live_are_taken_back_from_the_first_on() {
        assert_eq!(take_back(0), "");
        assert_eq!(take_back(6), "\r\x1b[5A\x1b[J");
    }

    #[test]
    fn files_and_whoever_wants_no_colours_get_plain_lines() {
        let file = tempfile::tempfile().unwrap();
        assert_eq!(Paint::of(&file, "", "xterm"), Paint::Plain);
    }
}
