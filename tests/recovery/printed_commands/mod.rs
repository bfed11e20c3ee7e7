//! The operator: a person who has only the screen. After a failure, the commands on it must lead to a healthy cluster, forwards
//! or backwards, and kup must name everything that it leaves behind.
//!
//! Each seed has a cluster, a playbook and faults. At each stop, the operator enters a printed command in a new process, and may
//! repair the root cause before. Sometimes kup is killed, or the operator aborts the run, or starts again without its journal.

mod case;
mod decisions;
mod end;
mod judge;
mod neglected;
mod repeat;
mod screen;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;

use fastrand::Rng;

use self::case::{Case, Goal, NEW, Night, OLD};
use self::decisions::Decisions;
use self::screen::Screen;
use crate::support::{Kup, by_hand, side_by_side, tier};

/// The number of commands after which the operator stops trying things, and repairs and continues.
const CURIOSITY: usize = 5;

/// The number of commands after which the run counts as endless.
const PATIENCE: usize = 25;

/// A failure of the test, for a person.
type Wrong = String;

/// The action that a curious operator tries at a stop. If that is impossible, it repairs the root cause and continues.
#[derive(Clone, Copy)]
enum Idea {
    Continue,
    Abort,
    LoseJournal,
    Accept,
    /// It enters one of the further printed commands.
    Other,
    /// It asks for a rollback, and enters the playbook that the refusal names.
    GoBack,
    /// It enters its first command again.
    Again,
    /// It upgrades or downgrades a worker by hand, and continues.
    ByHand,
    /// It continues three days later.
    Wait,
    /// It enters the first printed command without a repair.
    NoRepair,
    /// It repeats its command with an option dropped, added or changed.
    Vary,
    /// It does the same after a colleague has paused the run.
    VaryInPause,
    /// It excludes the broken node.
    Exclude,
}

/// Returns the ideas among which the dice choose.
fn ideas(night: Night) -> [Idea; 10] {
    use Idea::{
        Abort, Accept, Again, ByHand, Continue, Exclude, GoBack, LoseJournal, NoRepair, Other, Vary,
        VaryInPause, Wait,
    };
    match night {
        Night::Usual => {
            [Continue, Continue, Continue, Continue, Abort, LoseJournal, Accept, Other, Other, Other]
        }
        Night::Bad => [Continue, Abort, Abort, Abort, LoseJournal, GoBack, GoBack, Other, Other, Other],
        Night::Tired => [Continue, Again, Again, Again, ByHand, ByHand, Wait, NoRepair, NoRepair, Other],
        Night::Forgetful => [Continue, Exclude, Vary, Vary, Vary, Vary, Vary, Vary, VaryInPause, VaryInPause],
    }
}

/// The action of the operator at a stop.
struct Choice {
    /// Its name in the counts.
    name: &'static str,
    command: String,
    /// Whether kup has printed the command. Then it must accept it.
    is_printed: bool,
}

struct Operator {
    kup: Kup,
    case: Case,
    dice: Rng,
    /// All commands and screens, for the report of a failure.
    story: Vec<String>,
    commands: usize,
    /// The options with which the operator has last repeated its command.
    options: Vec<String>,
    decisions: Decisions,
    /// The runs in the order of their starts.
    runs: Vec<String>,
    /// The runs that stand for the commands of the operator on nodes.
    by_hand: Vec<String>,
    /// The goals of the runs that change versions.
    goals: BTreeMap<String, Goal>,
    repaired: Vec<String>,
    /// The root causes because of which the operator has left a node out, by run.
    left_behind: BTreeMap<String, Vec<String>>,
    /// How often the operator has left each stop with a repair. After that, the stop must not come again.
    visits: BTreeMap<String, usize>,
    /// The kind of each stop, and what the operator has done there.
    stops: Vec<(String, &'static str)>,
}

impl Operator {
    fn new(night: Night, seed: u64) -> Operator {
        let mut dice = Rng::with_seed(seed);
        let case = Case::new(night, seed, &mut dice);
        let kup = Kup::new().with("shape.toml", &case.shape);
        let story = vec![case.shape.clone()];
        let visits = BTreeMap::new();
        Operator {
            kup,
            options: case.options.clone(),
            decisions: Decisions::default(),
            case,
            dice,
            story,
            commands: 0,
            runs: vec![],
            by_hand: vec![],
            goals: BTreeMap::new(),
            repaired: vec![],
            left_behind: BTreeMap::new(),
            visits,
            stops: vec![],
        }
    }

    /// Works until the cluster needs nothing more. Returns how the last run has ended.
    fn work(&mut self) -> Result<String, Wrong> {
        let first = Choice { name: "start", command: self.case.first_command(), is_printed: false };
        let mut screen = self.enter(&first)?;
        screen = self.maybe_kill(screen, 0);
        screen = self.follow(screen, first.command)?;

        // On the next morning, the first run may still wait for a command.
        if self.case.night == Night::Bad && screen.is_over() && self.runs.len() > 1 {
            let old = Screen::of_status(&self.kup, &self.runs[0]);
            if old.state() == "paused" && old.status["closed_by"].is_null() {
                self.story.push(format!("$ kup status {}\n{}", self.runs[0], old.text));
                screen = self.follow(old, String::new())?;
            }
        }

        let has_exceptions = screen.status["except"].is_object();
        Ok(if has_exceptions {
            format!("{}, except a node", screen.state())
        } else {
            screen.state().to_string()
        })
    }

    /// Enters commands from one stop to the next, and judges the end. Returns the last screen.
    fn follow(&mut self, mut screen: Screen, mut blocked_command: String) -> Result<Screen, Wrong> {
        while let Some(choice) = self.choose(&screen, &blocked_command)? {
            if self.commands > PATIENCE {
                return Err(format!("the run has no end after {PATIENCE} commands"));
            }
            self.stops.push((screen.kind(), choice.name));
            let events_before = self.runs.last().map_or(0, |run| self.journal(run).lines().count());
            let runs_before = self.runs.len();
            if let Some(run) = screen.run.clone().filter(|_| choice.name == "leave out") {
                for (kind, name) in screen.root_causes() {
                    // A second broken node can still stop the run.
                    let is_named = choice.command.split([' ', ',']).any(|word| word == name);
                    if kind == "workload" || (kind == "node" && is_named) {
                        self.left_behind.entry(run.clone()).or_default().push(name.to_string());
                    }
                }
            }

            let mut after = self.enter(&choice)?;
            let is_new_run = self.runs.len() > runs_before;
            if after.run.is_some() && after.run.as_ref() == self.runs.last() && choice.name != "abort" {
                after = self.maybe_kill(after, if is_new_run { 0 } else { events_before });
            }
            blocked_command = choice.command;
            screen = after;
        }

        self.judge_end(&screen)?;
        Ok(screen)
    }

    /// Enters a command, and checks what must hold after each one.
    fn enter(&mut self, choice: &Choice) -> Result<Screen, Wrong> {
        let words = shlex::split(&choice.command).expect("complete quotes");
        let verb = words[1].as_str();
        let asks = !matches!(verb, "retry" | "skip") && !words.iter().any(|word| word == "--yes");
        let ran = self.kup.enter(&format!(
            "{}{}",
            &choice.command["kup ".len()..],
            if asks { " --yes" } else { "" }
        ));
        self.commands += 1;
        self.story.push(format!("$ {}  # exit code {}\n{}", choice.command, ran.code, ran.stderr));

        for sign in ["safety rule violated", "failed on replay", "a bug in kup", "internal error: "] {
            if ran.stderr.contains(sign) {
                return Err(format!("kup says `{sign}`"));
            }
        }
        // A check can block a new run while its root cause is not repaired. An old run must always take its commands.
        let is_blocked = verb == "run" && matches!(ran.code, 4 | 8);
        if !matches!(ran.code, 0 | 3 | 5 | 6) && !is_blocked {
            let whose = if choice.is_printed { "a printed" } else { "the operator's" };
            return Err(format!("{whose} command is refused with exit code {}", ran.code));
        }

        if self.case.night == Night::Forgetful {
            if !is_blocked {
                self.decisions.add(&words);
            }
            self.decisions.judge(&ran.stdout)?;
        }

        let run = match verb {
            // The same command continues an open run, unless a person has paused it.
            "run" => self.new_run(&choice.command).or_else(|| {
                let is_continued = |run: &&String| {
                    let signs = ["is still open, so kup will continue it", "is paused: "];
                    signs.iter().any(|sign| ran.stderr.contains(&format!("run {run} {sign}")))
                };
                self.runs.iter().find(is_continued).filter(|_| !is_blocked).cloned()
            }),
            _ => words.iter().find(|word| self.runs.contains(word)).cloned(),
        };
        // `kup skip` only records a decision, and a crash leaves no screen.
        let screen = match &run {
            Some(run) if verb == "skip" || ran.stderr.contains("running kup crashed") => {
                Screen::of_status(&self.kup, run)
            }
            _ => Screen::after(&self.kup, ran, run),
        };
        if choice.is_printed && screen.protects_an_open_run() {
            return Err("a printed command is refused because of an open run".to_string());
        }
        self.decisions.awaits_approval |= screen.next().iter().any(|next| next.starts_with("kup approve"));
        self.judge_stop(&screen)?;
        Ok(screen)
    }

    /// Returns the run that a command has begun, if it has.
    fn new_run(&mut self, command: &str) -> Option<String> {
        let run = self.unknown_run()?;
        self.runs.push(run.clone());
        self.goals.extend(self.case.goal(command).map(|goal| (run.clone(), goal)));
        Some(run)
    }

    fn unknown_run(&self) -> Option<String> {
        let folders = std::fs::read_dir(self.kup.state().join("runs")).ok()?;
        let mut names = folders.map(|folder| folder.unwrap().file_name().into_string().unwrap());
        names.find(|name| !self.runs.contains(name) && !self.by_hand.contains(name))
    }

    /// Enters commands on a node. After that, a stop can come again.
    fn work_by_hand(&mut self, node: &str, lines: &[String]) {
        let has_worked = by_hand::enter(&self.kup, &format!("run:{}", self.runs[0]), node, lines);
        self.story.push(format!("# by hand on {node}, with success {has_worked}: {}", lines.join("; ")));
        self.by_hand.extend(self.unknown_run());
        self.visits.clear();
    }

    /// Gives a worker the old version, or the new one if all API servers have it.
    fn change_a_worker(&mut self, screen: &Screen) {
        let Some(worker) = self.dice.choice(&self.case.workers).cloned() else { return };
        let mut nodes = screen.status["nodes"].as_array().into_iter().flatten();
        let is_new =
            nodes.all(|node| node["node"].as_str().unwrap().starts_with('w') || node["version"] == NEW);
        if is_new {
            let version = if self.dice.bool() { NEW } else { OLD };
            self.work_by_hand(&worker, &by_hand::change_worker(version));
        }
    }

    fn journal(&self, run: &str) -> String {
        std::fs::read_to_string(self.kup.state().join(format!("runs/{run}/journal.jsonl"))).unwrap()
    }

    /// Sometimes lets the last command end as if kup was killed. The journal had `lines` before this command. The next command
    /// builds the cluster from the journal, so the later changes have never happened.
    fn maybe_kill(&mut self, screen: Screen, lines: usize) -> Screen {
        // The judge of the decisions reads the step lines, which a kill cannot take back.
        if self.case.night == Night::Forgetful {
            return screen;
        }
        let Some(run) = screen.run.clone() else { return screen };
        let journal = self.journal(&run);
        let records: Vec<&str> = journal.split_inclusive('\n').collect();
        let is_start =
            |record: &&str| record.contains("\"run_started\"") || record.contains("\"run_resumed\"");
        let start = records.iter().rposition(is_start).filter(|start| *start >= lines);

        // The first records of a process have the decisions of its command.
        let moments = start.map_or(0..0, |start| start + 4..records.len().saturating_sub(3));
        let mut moments: Vec<usize> = moments.collect();
        let mut one_in = 5;
        if self.case.night == Night::Bad {
            // During these steps, kup has taken something that only a later poll returns.
            let is_delicate = |record: &str| record.contains("/drain\"") || record.contains("/install");
            moments.retain(|kept| {
                records[kept - 1].contains("\"step_waiting\"") && is_delicate(records[kept - 1])
            });
            one_in = 3;
        }
        if self.commands > CURIOSITY || moments.is_empty() || self.dice.u8(..one_in) != 0 {
            return screen;
        }

        let kept = moments[self.dice.usize(..moments.len())];
        std::fs::write(self.kup.state().join(format!("runs/{run}/journal.jsonl")), records[..kept].concat())
            .unwrap();

        let screen = Screen::of_status(&self.kup, &run);
        self.story.push(format!("# kup was killed after {kept} lines of its journal\n{}", screen.text));
        self.visits.clear();
        screen
    }

    /// Decides what to do at a stop. Returns `None` at the end. `blocked_command` is the last command, which may not have started.
    fn choose(&mut self, screen: &Screen, blocked_command: &str) -> Result<Option<Choice>, Wrong> {
        let is_curious = self.commands <= CURIOSITY;
        let Some(run) = screen.run.clone() else { return self.choose_after_block(screen, blocked_command) };
        let next = screen.next();
        let printed =
            |name, command: &String| Ok(Some(Choice { name, command: command.clone(), is_printed: true }));

        if screen.is_over() {
            return Ok(self.choose_after_end(screen));
        }
        // The operator cannot join a machine, and a simulated cluster has no kubectl.
        if screen.text.contains("deleted by this run") || screen.text.contains("run `kubectl uncordon ") {
            return Ok(None);
        }
        let Some(first) = next.first() else { return Err("kup prints no next command".to_string()) };

        let can_abort = screen.status["state"] != "failed" && !first.starts_with("kup rollback");
        let abort =
            Choice { name: "abort", command: format!("kup abort {run} --why enough"), is_printed: false };
        let ideas = ideas(self.case.night);
        match if is_curious { ideas[usize::from(self.dice.u8(..10))] } else { Idea::Continue } {
            Idea::Abort if can_abort && !screen.state().contains("roll") => return Ok(Some(abort)),
            // A simulated cluster has no way to break the lock of a killed run.
            Idea::LoseJournal if !screen.is_interrupted() => return Ok(Some(self.without_journal())),
            Idea::Accept if screen.acceptance().is_some() => {
                return printed("accept", &screen.acceptance().unwrap());
            }
            Idea::GoBack if !screen.is_interrupted() => {
                if let Some(command) = self.playbook_for_going_back(&run) {
                    return printed("go back", &command);
                }
            }
            Idea::Again if screen.state() == "paused" => {
                if self.dice.bool() {
                    self.repair(screen);
                }
                let command = format!("kup run std/{} --sim run:{}", self.case.playbook, self.runs[0]);
                return Ok(Some(Choice { name: "same command", command, is_printed: false }));
            }
            // A run for the excluded nodes has its own command, which `--without` would contradict.
            idea @ (Idea::Vary | Idea::VaryInPause)
                if screen.state() == "paused" && !self.has_entered("--only") =>
            {
                if self.dice.bool() {
                    self.repair(screen);
                }
                if matches!(idea, Idea::VaryInPause) {
                    self.pause(&run);
                }
                return Ok(Some(self.vary_command()));
            }
            Idea::Exclude => {
                if let Some(command) = next.iter().find(|next| name_of(next) == "leave out") {
                    return printed("leave out", command);
                }
            }
            Idea::ByHand if screen.state() == "paused" => self.change_a_worker(screen),
            Idea::Wait if screen.state() == "paused" => self.work_by_hand("cp1", &["sleep 72h".to_string()]),
            Idea::NoRepair => return printed("first command, no repair", first),
            Idea::Other if next.len() > 1 => {
                let other = &next[self.dice.usize(1..next.len())];
                // kup proposes a replacement only for the case that the machine is lost.
                let lost = other.split(' ').find_map(|word| word.strip_prefix("old="));
                if self.dice.bool() && lost.is_none() {
                    self.repair(screen);
                }
                if !self.repaired.iter().any(|node| Some(node.as_str()) == lost) {
                    return printed(name_of(other), other);
                }
            }
            _ => {}
        }

        // The operator can repair each node, but cannot give a workload more room. So it may need one of the other commands.
        let usable: Vec<String> = next.iter().cloned().chain(screen.acceptance()).collect();
        let usable = if screen.lacks_room() { &usable[..] } else { &usable[..1] };
        let visits = self.visits.entry(screen.identity()).or_default();
        let Some(command) = usable.get(*visits) else {
            return Err("the same stop comes again after the repair of its culprit".to_string());
        };
        *visits += 1;
        self.repair(screen);
        printed(name_of(command), command)
    }

    /// Decides what to do if a check has refused a new run.
    fn choose_after_block(&mut self, screen: &Screen, command: &str) -> Result<Option<Choice>, Wrong> {
        if screen.protects_an_open_run() {
            return self.choose_after_protection(screen).map(Some);
        }
        let proposed =
            screen.next().into_iter().find(|next| next.starts_with("kup run ")).or(screen.acceptance());
        if let Some(command) = proposed.filter(|_| self.commands <= CURIOSITY && self.dice.bool()) {
            return Ok(Some(Choice { name: "accept", command, is_printed: true }));
        }
        // Nothing has changed, and a cluster without a run cannot be repaired.
        if self.runs.is_empty() {
            return Ok(None);
        }

        if self.visits.insert(screen.identity(), 1).is_some() {
            let Some(command) = screen.in_hint("kup run ") else {
                // The simulated operator can neither add a node nor edit a PDB. The cluster must still be healthy.
                if screen.text.contains("no other node can run it")
                    && screen.in_hint("kubectl patch pdb").is_some()
                {
                    return Ok(None);
                }
                return Err("the same check blocks the run after the repair of what it names".to_string());
            };
            return Ok(Some(Choice { name: name_of(&command), command, is_printed: true }));
        }
        self.repair(screen);
        let command = screen
            .next()
            .into_iter()
            .find(|next| next.starts_with("kup run "))
            .unwrap_or(command.to_string());
        Ok(Some(Choice { name: "new run", command, is_printed: false }))
    }

    /// Decides what to do after a run is over. It can have left out a node, or be the repair for another run.
    fn choose_after_end(&mut self, screen: &Screen) -> Option<Choice> {
        let must_continue = screen.text.contains("is not finished");
        let command = screen.next().into_iter().next()?;
        if !must_continue && (self.commands > CURIOSITY || self.dice.bool()) {
            return None;
        }
        for node in screen.status["except"].as_object().into_iter().flat_map(|all| all.keys()) {
            self.repair_node(node);
        }
        Some(Choice { name: name_of(&command), command, is_printed: true })
    }

    /// Returns one of the new runs that kup proposes if it refuses a rollback. Without `--yes`, the request changes nothing.
    fn playbook_for_going_back(&mut self, run: &str) -> Option<String> {
        let refusal = self.kup.run(&format!("rollback {run}")).stderr;
        self.story.push(format!("$ kup rollback {run}\n{refusal}"));

        let commands: Vec<&str> = refusal.split('`').filter(|part| part.starts_with("kup run ")).collect();
        self.dice.choice(commands).map(str::to_string)
    }

    /// Returns the command of a colleague who does not have the journal.
    fn without_journal(&mut self) -> Choice {
        let playbook = if self.dice.u8(..3) == 0 { "release" } else { self.case.playbook.as_str() };
        let command = format!("kup run std/{playbook} --sim run:{}", self.runs[0]);
        Choice { name: "no journal", command, is_printed: false }
    }

    /// Repairs what a screen names, and nothing else.
    fn repair(&mut self, screen: &Screen) {
        let mut nodes = Vec::new();
        let root_causes = screen.root_causes();
        if screen.run.is_none() {
            nodes.extend(self.case.nodes().filter(|node| screen.names(node)).cloned());
            if screen.names_the_servers() {
                nodes.extend(self.case.servers.iter().cloned());
            }
        }
        nodes
            .extend(root_causes.iter().filter(|(kind, _)| *kind == "node").map(|(_, name)| name.to_string()));

        // The simulator removes a broken workload or setting together with the faults of the node that it was given for.
        if screen.run.is_none() || !root_causes.is_empty() {
            let of_cluster = self.case.faults.iter().filter(|fault| fault.is_of_the_cluster());
            nodes.extend(of_cluster.map(|fault| fault.node.clone()));
        }
        nodes.iter().for_each(|node| self.repair_node(node));
    }

    fn repair_node(&mut self, node: &str) {
        let command = format!("runs repair {node} {}", self.runs[0]);
        self.kup.run(&command).exits(0);
        self.story.push(format!("$ kup {command}"));
        self.repaired.push(node.to_string());
    }
}

/// Returns the name of a printed command in the counts.
fn name_of(command: &str) -> &'static str {
    let names = [
        ("--accept", "accept"),
        ("--node", "roll back one node"),
        ("--without", "leave out"),
        ("std/release", "release"),
        ("std/node-replace", "replace"),
        ("kup run", "new run"),
        ("--set", "new setting"),
        ("kup resume", "resume"),
        ("kup rollback", "roll back"),
        ("kup approve", "approve"),
        ("kup abort", "abort"),
        ("kup retry", "retry"),
        ("kup skip", "skip"),
    ];
    names
        .into_iter()
        .find(|(sign, _)| command.contains(sign))
        .unwrap_or_else(|| panic!("unknown: {command}"))
        .1
}

/// Prints for each kind of stop what the operator has done, and how these seeds have ended.
fn print_counts(seeds: usize, stops: &[(String, &'static str, String)]) {
    type Counts<'a> = BTreeMap<&'a str, usize>;

    let mut kinds: BTreeMap<&str, (Counts, Counts)> = BTreeMap::new();
    for (kind, choice, end) in stops {
        let (choices, ends) = kinds.entry(kind).or_default();
        *choices.entry(choice).or_default() += 1;
        *ends.entry(end).or_default() += 1;
    }
    println!("{seeds} seeds, {} stops", stops.len());
    for (kind, (choices, ends)) in kinds {
        println!("{kind}: {} stops; entered {choices:?}; ended {ends:?}", ends.values().sum::<usize>());
    }
}

/// Lets the operator work through some seeds.
fn try_seeds(night: Night, seeds: &[u64]) {
    let stops = Mutex::new(Vec::new());
    let wrong = side_by_side(seeds, |seed| {
        let mut operator = Operator::new(night, *seed);
        // One seed with a failed assertion must not hide the results of the others.
        let ended = catch_unwind(AssertUnwindSafe(|| operator.work()));
        let ended = ended.unwrap_or(Err("an assertion has failed; its text is above".to_string()));
        let end = ended.clone().unwrap_or("wrong".to_string());
        stops
            .lock()
            .unwrap()
            .extend(operator.stops.drain(..).map(|(kind, choice)| (kind, choice, end.clone())));

        // The story is long, so only a single seed has it.
        let story = if seeds.len() == 1 { operator.story.join("\n") } else { operator.case.first_command() };
        Vec::from_iter(ended.err().map(|why| format!("KUP_SEED={seed}: {why}: {story}")))
    });

    print_counts(seeds.len(), &stops.into_inner().unwrap());
    assert!(wrong.is_empty(), "{} of {} seeds:\n{}", wrong.len(), seeds.len(), wrong.join("\n"));
}

#[test]
fn the_printed_commands_lead_to_a_healthy_cluster() {
    try_seeds(Night::Usual, &tier::seeds(20));
}

#[test]
fn an_impatient_operator_gets_through_a_bad_night() {
    try_seeds(Night::Bad, &tier::seeds(8));
}

#[test]
fn a_tired_operator_repeats_commands_and_works_by_hand() {
    try_seeds(Night::Tired, &tier::seeds(10));
}

#[test]
fn a_repeated_command_with_other_options_loses_no_decision() {
    try_seeds(Night::Forgetful, &tier::seeds(3));
}

#[test]
fn seeds_that_have_found_a_fault_lead_to_a_healthy_cluster() {
    let seeds = [
        186, 540, 956, 1057, 1103, 1108, 1232, 1324, 1364, 1595, 1787, 2237, 2672, 2853, 2927, 3085, 3525,
        3533, 5031, 6481, 6925, 7442, 7544, 8800, 10441, 10465, 10604, 11822, 18357,
    ];
    try_seeds(Night::Usual, &tier::sample(seeds, 3));
    try_seeds(Night::Bad, &tier::sample([215, 437], 1));
    try_seeds(Night::Tired, &[177, 307]);
    try_seeds(Night::Forgetful, &[21]);
}
