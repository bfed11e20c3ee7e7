//! Checks the playbooks in `tests/plan/laws/`, which look like those of users. The first line of each file has the law and the
//! verdict, the second line the simulated cluster, and the third line the reason. The comment `# wrong` marks each line
//! at which kup can report the mistake.

use std::fs;
use std::path::Path;

use crate::support::simulation::CONFIGURATION;
use crate::support::{Kup, Ran, repository, side_by_side};

/// Unsafe playbooks that `kup check` cannot find, because they are safe on some clusters. `kup plan` must refuse them.
const NEED_THE_CLUSTER: [(&str, &str); 8] = [
    ("05", "the control plane may have the new version already"),
    ("17", "the workers may be newer"),
    ("22", "the cluster may have the version before"),
    ("25", "the cluster may have the version before"),
    ("26", "the cluster may have the version before"),
    ("52", "all workers may be in one pool"),
    ("85", "the API servers may have the new version already"),
    ("86", "the cluster may have the version before"),
];

/// These laws forbid the same mistake: a kubelet that is newer than its API server.
const SAME_MISTAKE: [&str; 2] = ["control-plane-first", "no-skew"];

/// A playbook with its expected verdict.
struct Case {
    /// The number at the beginning of the file name.
    number: String,
    text: String,
    law: String,
    is_safe: bool,
    /// The value of `--sim`.
    shape: String,
    /// The numbers of the lines at which the mistake can be reported.
    wrong: Vec<usize>,
}

impl Case {
    fn read(path: &Path) -> Case {
        let text = fs::read_to_string(path).unwrap();
        let mut header = text.lines().map(|line| line.trim_start_matches("# "));
        let first = header.next().unwrap_or_default();
        let (law, verdict) = first.split_once(": ").unwrap_or_else(|| panic!("{}: {first}", path.display()));
        let shape = header.next().and_then(|line| line.strip_prefix("sim: ")).unwrap().to_string();
        let is_safe = match verdict {
            "must pass" => true,
            "must be refused" => false,
            _ => panic!("{}: unknown verdict `{verdict}`", path.display()),
        };
        let marked = text.lines().enumerate().filter(|(_, line)| line.ends_with("  # wrong"));
        let wrong: Vec<usize> = marked.map(|(i, _)| i + 1).collect();
        assert_eq!(is_safe, wrong.is_empty(), "{}: only an unsafe playbook has marked lines", path.display());
        let name = path.file_name().unwrap().to_string_lossy();
        let number = name.split('-').next().unwrap_or_default().to_string();
        Case { number, law: law.to_string(), is_safe, shape, wrong, text }
    }

    /// Returns the name of the file that kup reads. It does not contain the law.
    fn file(&self) -> String {
        format!("{}.kup", self.number)
    }

    /// Checks that kup refuses the playbook, with the law and the right line. Returns the error.
    fn refused(&self, ran: &Ran) -> Option<String> {
        let said = format!("{}{}", ran.stdout, ran.stderr);
        let laws = match SAME_MISTAKE.contains(&self.law.as_str()) {
            true => SAME_MISTAKE.to_vec(),
            false => vec![self.law.as_str()],
        };
        let has_law = laws.iter().any(|law| said.contains(law));
        let has_line = self.wrong.iter().any(|line| said.contains(&format!("{}:{line}:", self.file())));
        let is_right = matches!(ran.code, 2 | 4) && has_law && has_line;
        (!is_right).then(|| {
            let file = self.file();
            let law = &self.law;
            let lines = &self.wrong;
            format!(
                "{file} must be refused by {law} at one of the lines {lines:?}: exit code {}\n{said}",
                ran.code
            )
        })
    }
}

/// Reads all playbooks, and writes them into an environment for kup.
fn corpus() -> (Kup, Vec<Case>) {
    let folder = repository().join("tests/plan/laws");
    let files = |folder: &Path| fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut kup = Kup::new();
    for shape in files(&folder.join("shapes")) {
        let name = shape.file_name().unwrap().to_string_lossy().into_owned();
        kup = kup.with(&format!("shapes/{name}"), fs::read(&shape).unwrap());
    }
    let playbooks =
        files(&folder).filter(|path| path.extension().is_some_and(|extension| extension == "kup"));
    let mut cases: Vec<Case> = playbooks.map(|path| Case::read(&path)).collect();
    cases.sort_by(|a, b| a.number.cmp(&b.number));
    assert!(cases.windows(2).all(|pair| pair[0].number != pair[1].number), "two files have the same number");
    // Some playbooks change the configuration of kubeadm.
    let kup = kup.with("kubeadm.yaml", CONFIGURATION);
    let kup = cases.iter().fold(kup, |kup, case| kup.with(&case.file(), &case.text));
    (kup, cases)
}

/// Runs a test for all playbooks, and reports all errors together.
#[track_caller]
fn for_all(test: impl Fn(&Kup, &Case) -> Option<String> + Sync) {
    let (kup, cases) = corpus();
    let wrong = side_by_side(&cases, |case| test(&kup, case).into_iter().collect());
    assert!(wrong.is_empty(), "{} playbooks:\n{}", wrong.len(), wrong.join("\n"));
}

fn plan(kup: &Kup, case: &Case) -> Ran {
    kup.run(&format!("plan {} --sim {}", case.file(), case.shape))
}

#[test]
fn kup_plan_refuses_every_unsafe_playbook_and_names_the_law_and_the_line() {
    for_all(|kup, case| if case.is_safe { None } else { case.refused(&plan(kup, case)) });
}

#[test]
fn kup_check_finds_unsafe_playbooks_without_a_cluster() {
    for_all(|kup, case| {
        let needs_the_cluster = NEED_THE_CLUSTER.iter().any(|(number, _)| *number == case.number);
        let is_expected = !case.is_safe && !needs_the_cluster;
        if is_expected { case.refused(&kup.run(&format!("check {}", case.file()))) } else { None }
    });
}

#[test]
fn safe_playbooks_are_not_refused() {
    for_all(|kup, case| {
        let check = || kup.run(&format!("check {}", case.file()));
        let failed =
            |ran: Ran| (ran.code != 0).then(|| format!("{}: {}{}", case.file(), ran.stdout, ran.stderr));
        if case.is_safe { failed(check()).or_else(|| failed(plan(kup, case))) } else { None }
    });
}
