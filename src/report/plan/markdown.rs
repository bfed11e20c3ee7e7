//! A plan as Markdown: a change request of one page, and an appendix with its stages and steps.

use std::collections::HashSet;

use dsl::window::Window;
use engine::plan;
use indexmap::{IndexMap, IndexSet};
use operations::options::RunOptions;
use operations::plan::planning::Planned;
use operations::plan::request::RunRequest;
use operations::plan::timetable::Timetable;
use operations::plan::verdict::{Reason, Verdict};
use operations::plan::windows::seconds;
use operations::plan::{drain_problems, laws};
use operations::wording::{count, first_of};
use operations::{Context, one_line, printable};

use super::impact::interruptions;
use super::{stage_rows, status, way_back};

/// How many warnings the first page has. The appendix has the others.
const WARNINGS_SHOWN: usize = 8;

/// Returns the plan, what to know before the run, and the commands for it.
pub(crate) fn markdown(
    cx: &Context,
    args: &RunOptions,
    request: &RunRequest,
    planned: &Planned,
    verdict: &Verdict,
) -> String {
    let plan = &planned.plan;
    let timetable = Timetable::new(cx, args, planned);
    let mut out = format!("# {}\n\n", literal(&plan.title));
    if let Some(status) = status(request) {
        out.push_str(&format!("Status: {}\n\n", prose(status)));
    }
    table(&mut out, ["", ""], &facts(planned, verdict, timetable.as_ref()));
    let noticed =
        interruptions(planned).into_iter().chain(drain_problems::short_lines(&planned.drains.drains));
    list(&mut out, "What users may notice", noticed.map(|text| prose(&text)).collect());
    if plan.has_work() {
        out.push_str(&format!("## Way back\n\n{}\n\n", prose(&way_back(plan, timetable.as_ref()))));
    }
    let mut points: Vec<String> =
        alike(&verdict.blockers).map(|text| format!("**forbids the run** {text}")).collect();
    points.extend(laws::notes(plan, &request.sources).iter().map(|note| prose(note)));
    let mut warnings = alike(&verdict.warnings);
    points.extend(warnings.by_ref().take(WARNINGS_SHOWN));
    let more: Vec<String> = warnings.collect();
    points.extend((!more.is_empty()).then(|| format!("and {} more in the appendix", more.len())));
    list(&mut out, "Open points", points);
    commands(&mut out, cx, args, planned);
    out.push_str("\n# Appendix\n\n");
    if !more.is_empty() {
        list(&mut out, "More open points", more);
    }
    appendix(&mut out, planned, timetable.as_ref());
    out.trim_end().to_string()
}

/// Returns the rows of the table at the top.
fn facts(planned: &Planned, verdict: &Verdict, timetable: Option<&Timetable>) -> Vec<[String; 2]> {
    let Planned { plan, session, .. } = planned;
    let changes = plan.steps.iter().filter(|step| step.changes());
    // During the run, a `when` decides about the others.
    let number = match (plan.changes(), changes.clone().count()) {
        (certain, most) if certain == most => most.to_string(),
        (certain, most) => format!("{certain} to {most}"),
    };
    let nodes: HashSet<&str> = changes.filter_map(|step| step.node.as_deref()).collect();
    let takes = timetable.map(|times| times.whole.text() + &times.not_included());
    let has_simulated_dates = planned.cluster.simulated && timetable.is_some_and(Timetable::has_windows);
    let backup = plan.steps.iter().find(|step| step.ensures.iter().any(|fact| *fact == "snapshot(cluster)"));
    let rows = [
        ("cluster", Some(planned.cluster.with_size(&session.inventory))),
        ("version now", session.inventory.version.as_ref().map(ToString::to_string)),
        ("new version", plan.params.get("target").map(ToString::to_string)),
        ("parameters", Some(plan::params(plan))),
        ("left out", Some(session.inventory.excluded.join(", "))),
        ("only", Some(session.inventory.only.join(", "))),
        ("window", Some(windows(planned))),
        ("takes", takes),
        ("ends, if it starts now", timetable.and_then(|times| times.ends.clone())),
        ("dates", has_simulated_dates.then(|| "those of the simulated cluster".to_string())),
        ("backup", backup.map(|step| step.short_text())),
        ("changes", Some(format!("{number} on {}", count(nodes.len(), "node")))),
        ("approvals", plan.approval_count()),
        ("tables", Some(stdlib::tables::Tables::in_use().notes().join("; "))),
        ("preflight", Some(verdict.text())),
        ("plan", Some(format!("`{}`", &planned.hash()[..12]))),
    ];
    let cell = |name: &str, value: &str| match name {
        "cluster" | "parameters" | "backup" => literal(value),
        _ => prose(value),
    };
    let rows = rows.into_iter().filter_map(|(name, value)| Some([name.to_string(), cell(name, &value?)]));
    rows.filter(|[_, value]| !value.is_empty()).collect()
}

/// Describes the maintenance windows: for which stages they are, and when they open or close.
fn windows(planned: &Planned) -> String {
    let now = seconds(planned.session.ports.clock.wall());
    let mut parts_of: IndexMap<String, IndexSet<String>> = IndexMap::new();
    for (gate, text) in planned.plan.needed_windows() {
        let stage = planned.plan.gate_key(gate).split('/').next().unwrap_or_default();
        parts_of.entry(text).or_default().insert(stage.to_string());
    }
    if parts_of.is_empty() {
        return "none, so changes start at once".to_string();
    }
    let describe = |(text, parts): (String, IndexSet<String>)| {
        let parts: Vec<String> = parts.into_iter().filter(|stage| !stage.is_empty()).collect();
        let parts = if parts.is_empty() { String::new() } else { format!(" for {}", parts.join(", ")) };
        let next = Window::parse(&text).ok().filter(|window| window.at(now).until < i64::MAX).map(|window| {
            let word = if window.at(now).open { "closes" } else { "opens" };
            format!(", {word} {}", window.local_time(window.at(now).until))
        });
        format!("{text}{parts}{}", next.unwrap_or_default())
    };
    parts_of.into_iter().map(describe).collect::<Vec<_>>().join("; ")
}

/// Returns one text for all reasons that differ only in their step.
fn alike(reasons: &[Reason]) -> impl Iterator<Item = String> {
    let mut steps_of: IndexMap<&str, IndexSet<String>> = IndexMap::new();
    for reason in reasons {
        steps_of.entry(&reason.text).or_default().insert(reason.about.clone());
    }
    steps_of.into_iter().map(|(text, steps)| prose(&format!("{}: {text}", first_of(&Vec::from_iter(steps)))))
}

fn commands(out: &mut String, cx: &Context, args: &RunOptions, planned: &Planned) {
    let run = args.command("run", &cx.global);
    out.push_str("## Commands\n\n");
    for (command, meaning) in [
        (format!("{run} --plan {}", &planned.hash()[..12]), "run exactly this plan"),
        (cx.global.complete("kup status"), "show the progress and the next command"),
        (cx.global.complete("kup pause"), "let running steps finish, and start no new ones"),
        (cx.global.complete("kup rollback"), "undo the changes, as long as there is a way back"),
    ] {
        out.push_str(&format!("    # {meaning}\n    {command}\n"));
    }
}

fn appendix(out: &mut String, planned: &Planned, timetable: Option<&Timetable>) {
    let Planned { plan, session, .. } = planned;
    out.push_str(&format!("The SHA-256 of the plan is {}.\n\n", planned.hash()));
    if let Some(times) = timetable {
        out.push_str("## Stages\n\n");
        let rows = stage_rows(times).into_iter().map(|row| row.map(|cell| prose(&cell)));
        table(out, ["stage", "nodes", "takes"], &rows.collect::<Vec<_>>());
        out.push_str(&format!("{}\n\n", prose(&times.explanation())));
    }
    let steps = format!("{}\n{}", plan::show(plan, &session.inventory), plan::legend(plan));
    let blocks = [("Drains", drain_problems::lines(&planned.drains).join("\n")), ("Steps", steps)];
    for (title, text) in blocks.iter().filter(|(_, text)| !text.is_empty()) {
        out.push_str(&format!("## {title}\n\n"));
        for line in printable(text).lines() {
            // Four spaces make a block of code, in which no character has a meaning.
            out.push_str(format!("    {line}").trim_end());
            out.push('\n');
        }
        out.push('\n');
    }
}

fn list(out: &mut String, title: &str, items: Vec<String>) {
    let items = if items.is_empty() {
        "kup has found nothing.".to_string()
    } else {
        format!("- {}", items.join("\n- "))
    };
    out.push_str(&format!("## {title}\n\n{items}\n\n"));
}

fn table<const N: usize>(out: &mut String, heads: [&str; N], rows: &[[String; N]]) {
    out.push_str(&format!("| {} |\n|{}\n", heads.join(" | "), " --- |".repeat(N)));
    for row in rows {
        // A bar ends a cell, even in code.
        let cells = row.each_ref().map(|cell| cell.replace('|', r"\|"));
        out.push_str(&format!("| {} |\n", cells.join(" | ")));
    }
    out.push('\n');
}

/// Escapes a message. Pairs of backticks stay, because messages use them as Markdown does.
fn prose(text: &str) -> String {
    let line = one_line(text);
    if line.contains("``") || !line.matches('`').count().is_multiple_of(2) {
        return escaped(&line);
    }
    let part =
        |(i, part): (usize, &str)| if i.is_multiple_of(2) { escaped(part) } else { format!("`{part}`") };
    line.split('`').enumerate().map(part).collect()
}

/// Escapes the text of a user, so that Markdown shows each of its characters.
fn literal(text: &str) -> String {
    escaped(&one_line(text))
}

/// Escapes only what can be markup at its position, because people also read the source.
fn escaped(line: &str) -> String {
    let digits = line.bytes().take_while(u8::is_ascii_digit).count();
    let mut out = String::with_capacity(line.len() + 8);
    for (at, c) in line.char_indices() {
        let after = &line[at + c.len_utf8()..];
        let is_markup = match c {
            '\\' | '`' | '*' | '<' | '[' | '~' | '&' | '#' | '$' => true,
            '_' => !(line[..at].ends_with(char::is_alphanumeric) && after.starts_with(char::is_alphanumeric)),
            // These begin a quote or a list.
            '>' | '-' | '+' => at == 0 && !(c == '-' && after.is_empty()),
            '.' | ')' => at > 0 && at == digits && !after.starts_with(char::is_alphanumeric),
            _ => false,
        };
        if is_markup {
            out.push('\\');
        }
        out.push(c);
    }
    out
}

#[cfg(test)]
mod tests {
    use pulldown_cmark::{Event, Options, Parser};

    use super::*;

    /// Returns the text that a reader sees, with code in braces.
    fn rendered(markdown: &str) -> String {
        let options = Options::ENABLE_TABLES | Options::ENABLE_STRIKETHROUGH | Options::ENABLE_MATH;
        let text = |event: Event<'_>| match event {
            Event::Text(text) => text.to_string(),
            Event::Code(code) => format!("{{{code}}}"),
            _ => String::new(),
        };
        Parser::new_ext(markdown, options).map(text).collect()
    }

    fn in_each_place(escaped: &str) -> [String; 3] {
        let mut cell = String::new();
        table(&mut cell, [""], &[[escaped.to_string()]]);
        [format!("# {escaped}"), format!("- {escaped}"), cell].map(|markdown| rendered(&markdown))
    }

    #[test]
    fn text_cannot_become_markup() {
        for text in [
            "_all_ ~~old~~ &amp; app/__init__.py **a** $a$ #",
            r"<b> ![x](http://y) a|b a\|b `date` C:\",
            "1. first",
            "- a",
            "> a",
            "---",
        ] {
            assert_eq!(in_each_place(&literal(text)), [text; 3]);
        }
        assert_eq!(literal("way_back=1.5h"), "way_back=1.5h");
    }

    #[test]
    fn a_message_keeps_its_code() {
        assert_eq!(in_each_place(&prose("run `ls *_ | wc` _now_")), ["run {ls *_ | wc} _now_"; 3]);
        assert_eq!(in_each_place(&prose("a ` <b>")), ["a ` <b>"; 3]);
    }
}
