//! The operator repeats its command with an option dropped, added or changed.

use engine::event::Event;
use operations::record::run_record::RunRecord;
use serde_json::json;

use super::case::OPTIONS;
use super::screen::Screen;
use super::{Choice, Operator, Wrong, end, name_of};

impl Operator {
    /// Returns the last `kup run` with one difference.
    pub(super) fn vary_command(&mut self) -> Choice {
        let options = &mut self.options;
        let mut missing = OPTIONS.to_vec();
        missing.retain(|option| !options.iter().any(|own| own == option));

        let name = match self.dice.u8(..5) {
            0 | 1 if !options.is_empty() => {
                options.remove(self.dice.usize(..options.len()));
                "drop an option"
            }
            0..=3 if !missing.is_empty() => {
                options.push(missing[self.dice.usize(..missing.len())].to_string());
                "add an option"
            }
            _ => {
                options.retain(|option| !option.contains("job_wait"));
                options.push(format!("--set job_wait={}h", 2 + self.commands));
                "change an option"
            }
        };

        let options: String = options.iter().map(|option| format!(" {option}")).collect();
        let command = format!("kup run std/{}{options} --sim run:{}", self.case.playbook, self.runs[0]);
        Choice { name, command, is_printed: false }
    }

    /// Records a `kup pause` that arrived just as the run stopped. A simulated run is too fast for the real command.
    pub(super) fn pause(&mut self, run: &str) {
        let saved = RunRecord::open(&end::context(&self.kup), Some(run)).unwrap();
        let (mut journal, _) = saved.folder.resume(&saved.stored, false).unwrap();
        let at = journal.last_at();
        let events = [
            json!({ "type": "stopping", "by": "ann", "why": "incident", "then": "pause", "cause": "person" }),
            json!({ "type": "run_paused", "reason": "stopped by ann: incident" }),
            json!({ "type": "run_finished", "outcome": "paused" }),
        ];
        journal.append(&events.map(|event| (at, serde_json::from_value::<Event>(event).unwrap()))).unwrap();

        self.story.push(format!("# ann has paused run {run}"));
        self.decisions.is_paused = true;
    }

    /// Follows one of the ways that kup prints when it protects an open run.
    pub(super) fn choose_after_protection(&mut self, screen: &Screen) -> Result<Choice, Wrong> {
        if let Some(command) = screen.in_hint("kup rollback ") {
            return Ok(Choice { name: name_of(&command), command, is_printed: true });
        }

        let hint = |name, start| {
            let command = screen.in_hint(start).ok_or(format!("the refusal has no `{start}`"))?;
            Ok::<Choice, Wrong>(Choice { name, command, is_printed: true })
        };
        let resume = hint("resume", "kup resume ")?;
        let abort = hint("abort", "kup abort ")?;
        let start = hint("start again", "kup run ")?;

        if self.dice.bool() {
            return Ok(resume);
        }
        self.enter(&abort)?;
        // The abort has given up the rollback window.
        self.options.retain(|option| !option.contains("rollback_window"));
        Ok(start)
    }
}
