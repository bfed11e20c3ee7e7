//! The lists of `kup doc`: its index, all pages, playbooks and verbs, and the results of a search.

use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use dsl::vocabulary;
use operations::library::shipped;
use operations::options::RunOptions;
use operations::upgrade::cluster_kind::{ClusterKind, KnownCluster};
use operations::wording::count;

use super::answer::DocAnswer;
use crate::cli::Cli;
use crate::doc::pages::{self, PageGroup};
use crate::doc::search::SearchHit;
use crate::doc::{FullReference, PlaybookDoc, VerbDoc, WordDoc};
use crate::layout::{Layout, padded, prose_rows};
use crate::report::line;
use crate::style::{BOLD, CYAN, DIM, RESET};

/// The columns for the name of a playbook or a verb. Few names are longer.
const NAME_WIDTH: usize = 24;

/// A search shows so many pages with an excerpt, which fills one screen.
const MAX_EXCERPTS: usize = 5;
const EXCERPT_INDENT: &str = "    ";

/// Lists the pages on one screen. Only those of the first group have a description.
pub(super) fn index(answer: &mut DocAnswer) {
    let groups = pages::groups();
    describe(answer, &groups[0]);
    for group in &groups[1..] {
        let topics: Vec<&str> = group.pages.iter().map(|(page, _)| page.name).collect();
        answer.prose(&format!("\n{}:", group.title));
        answer.text(&answer.layout().wrap("  ", &topics.join(", ")));
    }

    answer.prose("\n`kup doc NAME` prints a page, and `kup doc WORD` searches all pages.");
    answer.prose("For full lists, run `kup doc pages`, `kup doc playbooks` or `kup doc verbs`.");
}

/// Lists the verbs, the playbooks and the words of the language for programs.
pub(super) fn as_json(answer: &mut DocAnswer, reference: &FullReference) {
    verbs(answer, reference.verbs());
    for playbook in &reference.playbooks {
        answer.text(&line(playbook));
    }
    for word in vocabulary::words().iter() {
        answer.text(&line(&WordDoc::from(word)));
    }
}

/// Lists all pages with their descriptions.
pub(super) fn all_pages(answer: &mut DocAnswer) {
    for group in pages::groups() {
        describe(answer, &group);
        answer.text("");
    }
    answer.prose("`kup doc NAME` prints a page. `kup doc --site DIR` exports all pages as HTML.");
}

fn describe(answer: &mut DocAnswer, group: &PageGroup) {
    let width = group.pages.iter().map(|(page, _)| page.name.len()).max().unwrap_or(0);
    answer.prose(&format!("{}:", group.title));
    for (page, about) in &group.pages {
        let name = format!("  {BOLD}{}{RESET}  ", padded(page.name, width));
        answer.text(&answer.layout().wrap(&name, about));
    }
}

/// Lists the playbooks that fit the cluster, and the extensions.
pub(super) fn playbooks(answer: &mut DocAnswer, cli: &Cli, reference: &FullReference) {
    let layout = answer.layout();
    let kind = kind_of_cluster(cli);
    let (fitting, others): (Vec<&PlaybookDoc>, Vec<&PlaybookDoc>) =
        reference.playbooks.iter().partition(|playbook| kind.is_none_or(|kind| kind.fits(playbook.text)));

    answer.prose("Playbooks (run with `kup run std/NAME`, view with `kup doc std/NAME`):\n");
    for playbook in fitting {
        let about = playbook.doc.lines().next().unwrap_or_default().trim();
        let status = shipped::status(playbook.text).and_then(|status| status.split('.').next());
        let status = status.map_or(String::new(), |word| format!("  {DIM}{word}{RESET}"));
        answer.text(&row(layout, &playbook.name, &format!("{about}{status}")));
    }
    if let Some(kind) = kind {
        let names: Vec<&str> = others.iter().map(|playbook| playbook.name.as_str()).collect();
        answer.prose(&format!(
            "\n{DIM}Not applicable to this cluster ({}): {}{RESET}",
            kind.name(),
            names.join(", ")
        ));
    }

    answer.prose("\nExtensions (add one to a playbook with `--with std/NAME`):\n");
    for extension in shipped::extensions() {
        let about = extension.text.lines().next().unwrap_or_default().trim_start_matches("# ");
        answer.text(&row(layout, &format!("std/{}", extension.name), about));
    }
}

/// Returns the kind of the cluster in the kubeconfig, if it answers soon. People also read the documentation while their
/// cluster is down. The request has its own thread, because a login plugin can block it.
fn kind_of_cluster(cli: &Cli) -> Option<ClusterKind> {
    const TIMEOUT: Duration = Duration::from_secs(2);
    let (sender, answer) = mpsc::channel();
    let cli = cli.clone();
    thread::spawn(move || {
        sender.send(KnownCluster::read(&cli.context, &RunOptions::default()).map(|one| one.kind))
    });
    answer.recv_timeout(TIMEOUT).ok()?.ok()
}

/// Lists some verbs, each with its first sentence and its module.
pub(super) fn verbs<'v>(answer: &mut DocAnswer, verbs: impl IntoIterator<Item = &'v VerbDoc>) {
    for verb @ VerbDoc { name, module, .. } in verbs {
        answer.object(verb, |layout| {
            row(layout, name, &format!("{}  {DIM}{module}{RESET}", verb.first_sentence()))
        });
    }
}

fn row(layout: Layout, name: &str, about: &str) -> String {
    layout.wrap(&format!("{BOLD}{}{RESET} ", padded(name, NAME_WIDTH)), about)
}

/// Lists the pages that a search has found, each with the command that prints it.
pub(super) fn hits(answer: &mut DocAnswer, query: &str, hits: &[SearchHit<'_>]) {
    let layout = answer.layout();
    let (best, others) = hits.split_at(hits.len().min(MAX_EXCERPTS));
    answer.prose(&format!("`{query}` appears on {}:", count(hits.len(), "page")));

    for SearchHit { page, heading, excerpt, .. } in best {
        answer.text(&layout.wrap(&format!("  {CYAN}kup doc {}{RESET}  ", page.name), heading));
        for row in prose_rows(excerpt, layout.width().saturating_sub(EXCERPT_INDENT.len())) {
            answer.text(&format!("{EXCERPT_INDENT}{row}"));
        }
    }
    if !others.is_empty() {
        let topics: Vec<&str> = others.iter().map(|hit| hit.page.name).collect();
        answer.text(&layout.wrap("  also: ", &topics.join(", ")));
    }
}
