//! Finds the URLs in scripts whose host is missing from `hosts`. `runtime::driver::unsendable` finds those in arguments.

use engine::plan::{Plan, StepId};
use engine::problem::Failure;

use crate::plan::issue::{PlanIssue, Topic};
use crate::plan::review::PlanReview;

/// Returns the first step that is certain to run, and to fail at such a URL.
pub(in crate::plan) fn blocker(plan: &Plan) -> Option<(StepId, Failure)> {
    unlisted(plan).into_iter().filter(|(.., is_certain)| *is_certain).find_map(|(name, failure, _)| {
        let runs = |id: &StepId| {
            let step = plan.step(*id);
            step.action == name && step.work.is_wanted() && !step.maybe && plan.whens(step.scope).count() == 0
        };
        Some((plan.ids().find(runs)?, failure))
    })
}

/// Returns the other URLs, such as those in hooks and branches.
pub(super) fn warnings(review: &PlanReview) -> Vec<PlanIssue> {
    let mut all = unlisted(&review.plan);
    // The first URL that is certain blocks the plan instead.
    if let Some((_, blocking)) = blocker(&review.plan) {
        all.retain(|(_, failure, _)| *failure != blocking);
    }
    all.dedup_by(|a, b| a.0 == b.0 && a.1 == b.1);
    all.iter()
        .map(|(name, why, _)| PlanIssue::new(Topic::Risk, *name, &why.message).with_fix(&why.hint))
        .collect()
}

/// Returns each such request: its script, its failure, and whether the script always sends it.
fn unlisted(plan: &Plan) -> Vec<(&str, Failure, bool)> {
    let mut found = Vec::new();
    for (name, script) in &plan.scripts {
        for (at, call) in script.match_indices("http_get(").chain(script.match_indices("http_post(")) {
            let (before, argument) = (&script[..at], script[at + call.len()..].trim_start());
            let is_comment = before.rsplit('\n').next().is_some_and(|line| line.trim().starts_with("//"));
            let url = url(plan, script, argument).filter(|_| !is_comment);
            let Some(host) = url.and_then(|url| missing_host(url, &plan.hosts)) else { continue };

            let may_skip = ["{", "&&", "||", "??", "//", "/*", "return"].iter().any(|it| before.contains(it));
            let failure = Failure::last(format!("the script calls `{host}`, which `hosts` does not list"))
                .with_hint(format!("add `hosts \"{host}\"` to the playbook"));
            found.push((name.as_str(), failure, !may_skip && literal(argument).is_some()));
        }
    }
    found
}

/// Returns how the URL in a call's first argument starts: it is a literal, a variable with one, or a parameter.
fn url<'s>(plan: &'s Plan, script: &'s str, argument: &'s str) -> Option<&'s str> {
    let argument = argument.strip_prefix("`${").unwrap_or(argument);
    let name = argument.split(|c: char| !c.is_alphanumeric() && !"_.".contains(c)).next()?;
    match name.strip_prefix("params.") {
        Some(param) => plan.params.get(param)?.as_text(),
        None if name.is_empty() => literal(argument),
        None => literal(script.split_once(&format!("let {name} = "))?.1),
    }
}

/// Returns the string at the start of some code, unless the code appends to its host.
fn literal(code: &str) -> Option<&str> {
    let (text, rest) = code.strip_prefix(['"', '`'])?.split_once(['"', '`'])?;
    (text.matches('/').count() > 2 || !rest.trim_start().starts_with('+')).then_some(text)
}

/// Returns the host of a URL as `hosts` would list it, if that entry is missing.
fn missing_host<'u>(url: &'u str, hosts: &[String]) -> Option<&'u str> {
    let (scheme, rest) = url.split_once("://")?;
    let port = if scheme == "http" { ":80" } else { ":443" };
    let host = rest.split(['/', '?', '#']).next()?.rsplit('@').next()?.trim_end_matches(port);
    let is_listed = hosts.iter().any(|listed| listed.trim_end_matches(port).eq_ignore_ascii_case(host));
    (!is_listed && !host.contains('$')).then_some(host)
}
