//! Asks at a terminal for the decisions that a plan lacks, instead of refusing the run.

use operations::one_line;
use operations::plan::issue::Affected;
use operations::plan::offers::{self, OpenOffer};
use operations::plan::params::GivenValues;
use operations::plan::review::PlanReview;
use operations::wording::count;

use crate::layout::Layout;
use crate::style::{CYAN, DIM, RED, RESET, YELLOW};
use crate::terminal::Console;
use crate::terminal::questions::{self, PromptAnswer};

/// How many workloads a question lists, unless the user asks for all.
const MOST_ENTRIES: usize = 8;

const LIST: &str = "list";
const ALL: &str = "all (also future workloads)";

/// The questions of one command.
pub(crate) struct Offers {
    console: Console,
    may_ask: bool,
    /// The parameters for which the answer was no.
    declined: Vec<String>,
}

impl Offers {
    /// Begins the questions of a command. Without `may_ask`, there are none.
    pub(crate) fn new(console: Console, may_ask: bool) -> Offers {
        Offers { console, may_ask, declined: Vec::new() }
    }

    /// Returns the offers without which a plan cannot run, and those that settle its warnings.
    pub(crate) fn open(&self, review: &PlanReview, given: &GivenValues) -> (Vec<OpenOffer>, Vec<OpenOffer>) {
        let mut all = if self.may_ask { offers::open(review, given) } else { Vec::new() };
        let is_declined = |open: &OpenOffer| self.declined.contains(&open.param);
        // The run is refused, so further answers would not help.
        if all.iter().any(|open| open.is_needed && is_declined(open)) {
            all.clear();
        }
        all.into_iter().filter(|open| !is_declined(open)).partition(|open| open.is_needed)
    }

    /// Asks for some offers, and returns the accepted ones.
    pub(crate) fn ask(&mut self, offers: Vec<OpenOffer>) -> Vec<OpenOffer> {
        let mut accepted = Vec::new();
        for mut open in offers {
            if is_accepted(self.console, &mut open) {
                accepted.push(open);
                continue;
            }

            self.declined.push(open.param);
            if open.is_needed {
                break;
            }
        }
        accepted
    }
}

/// Explains an offer, and asks its question. Returns whether the user agrees. The answer [`ALL`] removes the offer's findings, so
/// that it sets its value.
fn is_accepted(console: Console, open: &mut OpenOffer) -> bool {
    let layout = console.layout();

    // The entries are the workloads that the decision is about, and the reason of the offer is their heading.
    if !open.entries.is_empty() {
        console.alarm(&layout.wrap("", &one_line(&open.reasons[0])));
    } else {
        // The plan comes later, or has scrolled away.
        let (color, word) = if open.is_needed { (RED, "blocked") } else { (YELLOW, "warning") };
        for reason in &open.reasons {
            console.alarm(&layout.line(&format!("{color}{word}{RESET}: {}", one_line(reason))));
        }
    }

    // Of a long list, the user sees the beginning, and can ask for all.
    let shown = first_entries(&open.entries);
    if !open.entries.is_empty() {
        console.alarm(&entry_rows(layout, shown, &open.entries[shown.len()..]));
    }
    let mut others = Vec::from_iter((shown.len() < open.entries.len()).then_some(LIST));
    others.extend((!open.findings.is_empty()).then_some(ALL));
    let mut answer = questions::choose(console, &open.question, &others);
    if answer == PromptAnswer::Other(LIST) {
        console.alarm(&entry_rows(layout, &open.entries, &[]));
        answer = questions::choose(console, &open.question, &others[1..]);
    }
    if answer == PromptAnswer::Other(ALL) {
        open.findings.clear();
    }

    let is_yes = answer != PromptAnswer::No;
    if is_yes {
        let text = format!(
            "{DIM}Next time, pass{RESET} {CYAN}`{}`{RESET} {DIM}to skip this question.{RESET}",
            open.options()
        );
        console.alarm(&layout.wrap("", &text));
    }
    if is_yes || open.is_needed {
        console.alarm("");
    }
    is_yes
}

/// Returns all entries if they are few, or else the first ones that stand out.
fn first_entries(entries: &[Affected]) -> &[Affected] {
    if entries.len() <= MOST_ENTRIES {
        return entries;
    }
    let standing_out = entries.iter().take_while(|entry| entry.stands_out).count();
    &entries[..standing_out.min(MOST_ENTRIES)]
}

/// Returns a table of some entries, and a sentence about the others.
fn entry_rows(layout: Layout, shown: &[Affected], others: &[Affected]) -> String {
    let mut lines = vec![String::new()];
    if !shown.is_empty() {
        let rows: Vec<[String; 2]> =
            shown.iter().map(|entry| [one_line(&entry.workload), one_line(&entry.text)]).collect();
        lines.push(layout.table("  ", &rows, 1));
    }

    let with_data = others.iter().filter(|entry| entry.stands_out).count();
    let temporary = others.len() - with_data;
    if with_data > 0 {
        lines.push(layout.wrap("  ", &format!("{} may have data there", count(with_data, "more workload"))));
    }
    if temporary > 0 {
        let text = format!("probably only temporary files in {}", count(temporary, "workload"));
        lines.push(layout.wrap("  ", &text));
    }
    lines.push(String::new());
    lines.join("\n")
}
