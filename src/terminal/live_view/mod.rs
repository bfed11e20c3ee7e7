//! The live view of a run, which stays at the bottom of the terminal while other output scrolls above it. It
//! is disabled if stdout is not a terminal, if the terminal is too small or has no cursor control, or if kup
//! runs in the background.

mod progress;
mod styled_text;

use std::io::{self, IsTerminal, Stdout};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anstream::ColorChoice;
use engine::event::Event;
use engine::inventory::Inventory;
use operations::plan::estimate::Durations;
use operations::record::run_record::{RunRecord, millis};
use ratatui::backend::{Backend, CrosstermBackend};
use ratatui::layout::{Position, Size};
use ratatui::text::Line;
use ratatui::{Terminal, TerminalOptions, Viewport};

use self::progress::Progress;

/// The minimum size of the terminal.
const MIN_SIZE: Size = Size { width: 30, height: 8 };

/// The maximum height of the view.
const MAX_HEIGHT: u16 = 16;

/// The minimum time between two frames when events arrive, and the time between frames when there are none.
const FRAME: Duration = Duration::from_millis(50);
const TICK: Duration = Duration::from_millis(250);

/// The minimum time between two estimates of the remaining time, which the view shows in minutes.
const ESTIMATE_INTERVAL: Duration = Duration::from_secs(10);
/// How many times longer this time is than an estimate takes. For a large run, an estimate takes a while.
const ESTIMATE_FACTOR: u32 = 100;

/// The maximum number of lines to insert above the view at once.
const MAX_INSERT: usize = 200;

struct Screen {
    terminal: Terminal<CrosstermBackend<Stdout>>,
    view: Progress,
    /// The time of the last event in milliseconds of the run, and the time when it was received.
    at: u64,
    heard: Instant,
    /// Whether the time continues between events. In a simulated run it does not.
    is_real: bool,
    drawn: Option<Instant>,
    /// The estimated end of the run in milliseconds of the run, and when it is estimated again.
    end: Option<u64>,
    next_estimate: Instant,
    /// Whether the view is hidden because of a question.
    hidden: bool,
}

/// The lines at the bottom of a terminal. They are empty unless a run is open.
#[derive(Default)]
pub(crate) struct LiveView(Mutex<Option<Screen>>);

impl LiveView {
    /// Opens the view of a run, if stdout is a suitable terminal. `durations` returns what is known about the durations of
    /// steps.
    pub(crate) fn open(
        &'static self,
        run: &RunRecord,
        nodes: &Arc<Inventory>,
        durations: impl FnOnce() -> Durations,
    ) {
        if !io::stdout().is_terminal() || std::env::var_os("TERM").is_none_or(|term| term == "dumb") {
            return;
        }
        let Some(terminal) = terminal() else { return };
        let view = Progress::new(run.scheduler().clone(), nodes.clone(), durations());
        let at = run.summary().end;
        let heard = Instant::now();
        let is_real = !run.is_simulated();
        let next_estimate = heard;
        *self.screen() = Some(Screen {
            terminal,
            view,
            at,
            heard,
            is_real,
            drawn: None,
            end: None,
            next_estimate,
            hidden: false,
        });
        if is_real {
            std::thread::spawn(|| {
                loop {
                    std::thread::sleep(TICK);
                    let Some(screen) = &mut *self.screen() else { return };
                    screen.draw(TICK);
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
            screen.draw(FRAME);
        }
    }

    /// Prints a text above the view. Returns `false` if there is no view, and the caller must print the text itself.
    pub(crate) fn print_above(&self, text: &str) -> bool {
        self.screen()
            .as_mut()
            .is_some_and(|screen| !screen.hidden && is_in_front() && screen.insert(text).is_ok())
    }

    /// Hides the view while a question is open.
    pub(crate) fn hide(&self) {
        self.screen().iter_mut().for_each(Screen::hide);
    }

    /// Shows the view again after a question.
    pub(crate) fn show(&self) {
        let mut screen = self.screen();
        *screen = screen
            .take()
            .and_then(|old| Some(Screen { terminal: terminal()?, hidden: false, drawn: None, ..old }));
    }

    /// Removes the view at the end of a run.
    pub(crate) fn close(&self) {
        self.screen().take().iter_mut().for_each(Screen::hide);
    }

    fn screen(&self) -> MutexGuard<'_, Option<Screen>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reserves space for the view at the cursor. Returns `None` if that is not possible.
fn terminal() -> Option<Terminal<CrosstermBackend<Stdout>>> {
    let backend = CrosstermBackend::new(io::stdout());
    let size = backend.size().ok()?;
    // A background process that reads from the terminal would be stopped.
    if size.width < MIN_SIZE.width || size.height < MIN_SIZE.height || !is_in_front() {
        return None;
    }
    let viewport = Viewport::Inline((size.height / 3).min(MAX_HEIGHT));
    Terminal::with_options(backend, TerminalOptions { viewport }).ok()
}

impl Screen {
    /// Draws the view, unless it was already drawn within the time `pause`.
    fn draw(&mut self, pause: Duration) {
        if self.hidden || self.drawn.is_some_and(|at| at.elapsed() < pause) || !is_in_front() {
            return;
        }
        self.drawn = Some(Instant::now());
        let elapsed = if self.is_real { millis(self.heard.elapsed()) } else { 0 };
        let now = self.at.saturating_add(elapsed);
        self.estimate(now);
        let view = &self.view;
        let end = self.end;
        // Errors are ignored, because the next frame follows soon.
        let _ = self.terminal.draw(|frame| {
            let area = frame.area();
            for (row, line) in view.lines(now, end, usize::from(area.height)).iter().enumerate() {
                let line = if is_colored() { line.clone() } else { Line::raw(line.to_string()) };
                frame.buffer_mut().set_line(area.x, area.y + row as u16, &line, area.width);
            }
            // Keep the cursor visible at the bottom, so that the shell prompt appears below the view if kup
            // is killed.
            frame.set_cursor_position((area.x, area.bottom().saturating_sub(1)));
        });
    }

    /// Estimates the end of the run again, if it is time for that. This must not slow the run down.
    fn estimate(&mut self, now: u64) {
        let start = Instant::now();
        if start < self.next_estimate {
            return;
        }
        // Maintenance windows of a simulated run take no time.
        let time_of_day = SystemTime::now().duration_since(UNIX_EPOCH).ok().filter(|_| self.is_real);
        self.end = self.view.estimate(now, time_of_day);
        self.next_estimate = Instant::now() + (start.elapsed() * ESTIMATE_FACTOR).max(ESTIMATE_INTERVAL);
    }

    /// Removes the view. The next output starts at its first line.
    fn hide(&mut self) {
        if std::mem::replace(&mut self.hidden, true) {
            return;
        }
        let top = Position { x: 0, y: self.terminal.get_frame().area().y };
        // Errors are ignored, because the terminal may be closed.
        let _ = self.terminal.clear().and_then(|()| self.terminal.set_cursor_position(top));
    }

    fn insert(&mut self, text: &str) -> io::Result<()> {
        let width = self.terminal.size()?.width;
        for rows in styled_text::rows(text, width, is_colored()).chunks(MAX_INSERT) {
            self.terminal.insert_before(rows.len() as u16, |buffer| {
                for (row, line) in rows.iter().enumerate() {
                    buffer.set_line(0, row as u16, line, width);
                }
            })?;
        }
        Ok(())
    }
}

fn is_colored() -> bool {
    anstream::AutoStream::choice(&io::stdout()) != ColorChoice::Never
}

/// Returns whether kup is in the foreground of its terminal. A shell can change this at any time.
fn is_in_front() -> bool {
    rustix::termios::tcgetpgrp(io::stdout()).is_ok_and(|front| front == rustix::process::getpgrp())
}
