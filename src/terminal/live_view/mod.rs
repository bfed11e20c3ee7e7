//! The live view of a run, which is drawn in place below the other output. It is disabled if stdout is not a terminal, if the
//! terminal is too small or has no cursor control, or if kup runs in the background.
//!
//! The cursor rests in an empty row above the view. So kup only erases from there to the end of the screen, and never has to know
//! how a terminal has broken the rows after a change of its size.

mod progress;

use std::io::{self, IsTerminal, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anstream::ColorChoice;
use anstream::adapter::strip_str;
use engine::event::Event;
use engine::inventory::Inventory;
use operations::plan::estimate::StepDurations;
use operations::record::run_record::RunRecord;
use runtime::driver::millis;
use rustix::termios::tcgetwinsize;

use self::progress::LiveProgress;
use crate::layout::Layout;

/// The minimum size of the terminal.
const MIN_COLUMNS: u16 = 30;
const MIN_ROWS: u16 = 8;

/// The maximum height of the view.
const MAX_HEIGHT: u16 = 16;

/// The minimum time between two frames when events arrive, and the time between frames when there are none.
const FRAME: Duration = Duration::from_millis(50);
const TICK: Duration = Duration::from_millis(120);

/// The minimum time between two estimates of the remaining time, which the view shows in minutes.
const ESTIMATE_INTERVAL: Duration = Duration::from_secs(10);
/// How many times longer the pause is than the estimate or the frame before it. For a large run, they take a while.
const ESTIMATE_FACTOR: u32 = 100;
const FRAME_FACTOR: u32 = 20;

/// Erases the screen from the row of the cursor on.
const ERASE: &str = "\r\x1b[J";

/// Between these two, a terminal cuts a long row instead of breaking it. It may have become narrower since kup has asked.
const NO_WRAP: &str = "\x1b[?7l";
const WRAP: &str = "\x1b[?7h";

struct Screen {
    view: LiveProgress,
    is_ascii: bool,
    /// The time of the last event in milliseconds of the run, and the time when it was received.
    at: u64,
    heard: Instant,
    /// Whether the time continues between events. In a simulated run it does not.
    is_real: bool,
    /// When the last frame was drawn, and how long this took.
    drawn: Option<(Instant, Duration)>,
    /// The number of frames so far, which turns the spinner.
    frames: usize,
    /// The estimated end of the run in milliseconds of the run, and when it is estimated again.
    end: Option<u64>,
    next_estimate: Instant,
    /// Whether the view is hidden because of a question.
    hidden: bool,
}

/// The rows below the output. They are empty unless a run is open.
#[derive(Default)]
pub(crate) struct LiveView(Mutex<Option<Screen>>);

impl LiveView {
    /// Opens the view of a run, if stdout is a suitable terminal. `durations` returns what is known about the durations of
    /// steps.
    pub(crate) fn open(
        &'static self,
        run: &RunRecord,
        nodes: &Arc<Inventory>,
        layout: Layout,
        durations: impl FnOnce() -> StepDurations,
    ) {
        if !io::stdout().is_terminal() || std::env::var_os("TERM").is_none_or(|term| term == "dumb") {
            return;
        }

        let is_real = !run.is_simulated();
        *self.screen() = Some(Screen {
            view: LiveProgress::new(run, nodes.clone(), durations()),
            is_ascii: layout.is_ascii(),
            at: run.summary().end,
            heard: Instant::now(),
            is_real,
            drawn: None,
            frames: 0,
            end: None,
            next_estimate: Instant::now(),
            hidden: false,
        });

        // In a real run, time also passes between events. The thread ends when the view is closed.
        if is_real {
            std::thread::spawn(|| {
                loop {
                    std::thread::sleep(TICK);
                    let Some(screen) = &mut *self.screen() else { return };
                    screen.refresh();
                }
            });
        }
    }

    /// Updates the view with an event.
    pub(crate) fn event(&self, at: u64, event: &Event) {
        if let Some(screen) = &mut *self.screen() {
            screen.view.add(at, event);
            screen.at = at;
            screen.heard = Instant::now();
            screen.refresh();
        }
    }

    /// Prints a text above the view. Returns `false` if there is no view, and the caller must print the text itself.
    pub(crate) fn print_above(&self, text: &str) -> bool {
        match &mut *self.screen() {
            Some(screen) if screen.can_draw() => screen.draw(&format!("{text}\n")).is_ok(),
            Some(_) | None => false,
        }
    }

    /// Hides the view while a question is open.
    pub(crate) fn hide(&self) {
        if let Some(screen) = &mut *self.screen() {
            screen.hide();
        }
    }

    /// Shows the view again after a question.
    pub(crate) fn show(&self) {
        if let Some(screen) = &mut *self.screen() {
            screen.hidden = false;
        }
    }

    /// Removes the view at the end of a run.
    pub(crate) fn close(&self) {
        if let Some(mut screen) = self.screen().take() {
            screen.hide();
        }
    }

    fn screen(&self) -> MutexGuard<'_, Option<Screen>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Screen {
    fn can_draw(&self) -> bool {
        !self.hidden && is_in_front()
    }

    /// Draws the view, unless the last frame is recent. This must not slow the run down.
    fn refresh(&mut self) {
        let is_recent = self.drawn.is_some_and(|(at, cost)| at.elapsed() < FRAME.max(cost * FRAME_FACTOR));
        if !is_recent && self.can_draw() {
            // Errors are ignored, because the next frame follows soon.
            let _ = self.draw("");
        }
    }

    /// Replaces the view with a text that stays, and draws it again below. One write avoids flicker.
    fn draw(&mut self, above: &str) -> io::Result<()> {
        let mut out = String::from(if self.drawn.is_some() { ERASE } else { "" });
        out.push_str(&colored(above));

        let size = tcgetwinsize(io::stdout())?;
        self.drawn = None;
        if size.ws_col >= MIN_COLUMNS && size.ws_row >= MIN_ROWS {
            let now = self.at.saturating_add(if self.is_real { millis(self.heard.elapsed()) } else { 0 });
            self.estimate(now);

            let start = Instant::now();
            let layout = Layout::new(usize::from(size.ws_col), self.is_ascii);
            let height = usize::from((size.ws_row / 2).min(MAX_HEIGHT));
            let rows = self.view.rows(layout, height, now, self.end, self.frames);
            let frame = colored(&rows.join("\n"));
            out.push_str(&format!("{NO_WRAP}\n{frame}{WRAP}\x1b[{}A\r", rows.len()));
            self.frames += 1;
            self.drawn = Some((start, start.elapsed()));
        }
        write(&out)
    }

    /// Estimates the end of the run again, if it is time for that.
    fn estimate(&mut self, now: u64) {
        let start = Instant::now();
        if start < self.next_estimate {
            return;
        }

        // Maintenance windows of a simulated run take no time.
        let time_of_day = if self.is_real { SystemTime::now().duration_since(UNIX_EPOCH).ok() } else { None };
        self.end = self.view.estimate(now, time_of_day);
        let interval = if self.is_real { ESTIMATE_INTERVAL } else { FRAME };
        self.next_estimate = Instant::now() + (start.elapsed() * ESTIMATE_FACTOR).max(interval);
    }

    /// Removes the view. The next output starts at the cursor.
    fn hide(&mut self) {
        if self.drawn.take().is_some() && self.can_draw() {
            // Errors are ignored, because the terminal may be closed.
            let _ = write(ERASE);
        }
        self.hidden = true;
    }
}

fn write(text: &str) -> io::Result<()> {
    // `Stdout` would write the last row separately.
    let mut rest = text.as_bytes();
    let mut stdout = io::stdout().lock();
    stdout.flush()?;
    while !rest.is_empty() {
        rest = &rest[rustix::io::retry_on_intr(|| rustix::io::write(&stdout, rest))?..];
    }
    Ok(())
}

/// Removes the colors of a text if the user wants none.
fn colored(text: &str) -> String {
    match anstream::AutoStream::choice(&io::stdout()) {
        ColorChoice::Never => strip_str(text).to_string(),
        _ => text.to_string(),
    }
}

/// Returns whether kup is in the foreground of its terminal. A shell can change this at any time.
fn is_in_front() -> bool {
    rustix::termios::tcgetpgrp(io::stdout()).is_ok_and(|front| front == rustix::process::getpgrp())
}
