//! Printing to standard output. A reader that goes away, as in `meridian ... | head`, neither stops
//! a command halfway nor changes its exit code; any other write error makes it fail.

use serde::Serialize;
use std::{
    fmt,
    io::{self, ErrorKind, Write},
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

static EXITS_WHEN_UNREAD: AtomicBool = AtomicBool::new(false);
static WRITE_ERROR: OnceLock<io::Error> = OnceLock::new();

/// `println!` for a program at the start of a pipe.
#[macro_export]
macro_rules! say {
    ($($text:tt)*) => { $crate::say::line(format_args!($($text)*)) };
}

/// `eprintln!` that does not panic when its reader is gone.
#[macro_export]
macro_rules! say_err {
    () => { $crate::say_err!("") };
    ($($text:tt)*) => { $crate::say::error_line(format_args!($($text)*)) };
}

/// Writes one line to standard error. A failure has nowhere to be reported.
pub fn error_line(text: fmt::Arguments<'_>) {
    let _ = writeln!(io::stderr(), "{text}");
}

/// Writes a prompt or a progress line to standard error, without a line break.
pub fn prompt(text: &str) {
    let _ = io::stderr().write_all(text.as_bytes());
}

/// The answer of a command: with `--json` one JSON value for programs, or else words for people.
pub fn answer(as_json: bool, value: &impl Serialize, in_words: impl FnOnce()) {
    match as_json {
        // Every answer has a JSON form: texts, numbers, lists, and names for keys.
        true => line(format_args!(
            "{}",
            serde_json::to_string_pretty(value).unwrap_or_default()
        )),
        false => in_words(),
    }
}

/// Writes one line. A failure is reported by [`write_error`].
pub fn line(text: fmt::Arguments<'_>) {
    let mut out = io::stdout().lock();
    match writeln!(out, "{text}").and_then(|()| out.flush()) {
        Ok(()) => {}
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            WRITE_ERROR.get_or_init(|| error);
        }
        Err(_) if EXITS_WHEN_UNREAD.load(Relaxed) => std::process::exit(0),
        Err(_) => {}
    }
}

/// Ends the program successfully once its reader is gone. For commands that print without end and
/// give no verdict.
pub fn exit_when_unread() {
    EXITS_WHEN_UNREAD.store(true, Relaxed);
}

/// Returns the first error by which output was lost, such as a full disk.
pub fn write_error() -> Option<&'static io::Error> {
    WRITE_ERROR.get()
}
