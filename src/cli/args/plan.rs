//! The arguments that choose how a plan is shown.

use operations::shell_word;

use crate::report::plan::AuthorFields;

/// The form of a plan.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct PlanForm {
    /// Only show the plan, with every step and command.
    #[arg(long)]
    pub(crate) steps: bool,
    /// Only show the plan, with diffs of files and objects.
    #[arg(long, conflicts_with_all = ["markdown", "downloads"])]
    pub(crate) diff: bool,
    /// Only show the plan, as a Markdown change request.
    #[arg(long, conflicts_with = "json")]
    pub(crate) markdown: bool,
    /// Only show the plan, as a Mermaid flowchart.
    #[arg(long, conflicts_with_all = ["steps", "diff", "markdown", "downloads", "json"])]
    pub(crate) graph: bool,
    /// Only list the packages, files and images to download; see `kup doc air-gap`.
    #[arg(long, conflicts_with_all = ["steps", "markdown"])]
    pub(crate) downloads: bool,
    /// Ticket for the change request.
    #[arg(long, value_name = "TEXT", requires = "markdown")]
    ticket: Option<String>,
    /// Person who carries out the change.
    #[arg(long, value_name = "TEXT", requires = "markdown")]
    owner: Option<String>,
    /// Person or board that approves the change.
    #[arg(long, value_name = "TEXT", requires = "markdown")]
    approver: Option<String>,
    /// Person on call during the change.
    #[arg(long, value_name = "TEXT", requires = "markdown")]
    on_call: Option<String>,
    /// Why the change is needed now.
    #[arg(long, value_name = "TEXT", requires = "markdown")]
    reason: Option<String>,
}

impl PlanForm {
    /// Returns whether an option asks for the plan in some form, and so for no run.
    pub(crate) fn is_set(&self) -> bool {
        self.steps || self.diff || self.markdown || self.graph || self.downloads
    }

    /// Returns the people of the change request.
    pub(crate) fn people(&self) -> AuthorFields {
        let PlanForm { ticket, owner, approver, on_call, reason, .. } = self.clone();
        AuthorFields { ticket, owner, approver, on_call, reason }
    }

    /// Returns the options, each after a space.
    pub(crate) fn words(&self) -> String {
        let PlanForm { steps, diff, markdown, graph, downloads, ticket, owner, approver, on_call, reason } =
            self;
        let flags = [
            (steps, " --steps"),
            (diff, " --diff"),
            (markdown, " --markdown"),
            (graph, " --graph"),
            (downloads, " --downloads"),
        ];
        let mut words: String =
            flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)).collect();
        let texts = [
            ("ticket", ticket),
            ("owner", owner),
            ("approver", approver),
            ("on-call", on_call),
            ("reason", reason),
        ];
        for (option, text) in texts {
            words.extend(text.as_ref().map(|text| format!(" --{option} {}", shell_word(text))));
        }
        words
    }
}
