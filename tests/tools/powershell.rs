//! Parses the scripts for Windows nodes with an independent PowerShell grammar. Every script must be valid,
//! and its syntax tree must not depend on the content of the arguments. The scripts are not executed here;
//! `tests/testbed/windows.sh` runs those of an upgrade in the real PowerShell.

use std::os::unix::fs::PermissionsExt;

use runtime::port::{Command, Shells};
use runtime::real::{SshOptions, SshShells};

use crate::support::Kup;
use crate::support::hostile::strings;
use crate::support::sshd::Hosts;
use crate::support::tool;

/// Replaces the shell of the node. It records the syntax tree of each script and always reports success.
const SHELL: &str = r#"
import base64, os, sys
import tree_sitter, tree_sitter_powershell
parser = tree_sitter.Parser(tree_sitter.Language(tree_sitter_powershell.language()))
words = os.environ["SSH_ORIGINAL_COMMAND"].split(" ")
if words[0] != "powershell.exe":
    sys.exit(1)
tree = parser.parse(base64.b64decode(words[-1]).decode("utf-16-le").encode())
def shape(node):
    return node.type + "".join("(" + shape(child) + ")" for child in node.children)
with open(os.path.join(os.path.dirname(sys.argv[0]), "trees"), "a") as file:
    file.write(("broken " if tree.root_node.has_error else "") + shape(tree.root_node) + "\n")
sys.stdout.write("<kup-start>eA==\nkup ended with 0\n")
"#;

#[test]
fn every_powershell_script_is_valid_and_arguments_do_not_change_its_structure() {
    let Some(python) = tool::pinned("powershell/bin/python") else { return };
    let kup = Kup::new().with("shell.py", format!("#!{}\n{SHELL}", python.display()));
    let program = kup.path("shell.py");
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
    let Some(_hosts) = Hosts::start_with(&kup, &["win1"], Some(&program.display().to_string())) else {
        return;
    };
    let trees = || std::fs::read_to_string(kup.path("trees")).unwrap_or_default();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let shells =
            SshShells::new(SshOptions { config: Some(kup.path("ssh/config")), ..Default::default() });
        let shell = shells.on("win1");
        // All scripts of the same kind must have the same tree, whatever the arguments are.
        let hostile = strings(8, 7).into_iter().filter(|word| word.len() < 400);
        let known =
            ["x", "it's", "\u{2019}", "$(Remove-Item C:)", "`\"", "); exit", "-Force", "--%", "#", "@a"];
        for word in known.map(String::from).into_iter().chain(hostile) {
            let get = Command::read(["Get-FileHash", "-LiteralPath", word.as_str()]).with_env("A", &word);
            // The cmdlet would interpret this argument as the name of a parameter.
            if word != "-Force" {
                shell.run(&get).await.unwrap();
            }
            shell.run(&Command::change(["[IO.File]::Replace", "a", word.as_str()])).await.unwrap();
            let path = format!("C:\\{word}");
            assert_eq!(shell.read(&path).await.unwrap(), Some(b"x".to_vec()));
            shell.write(&path, word.as_bytes(), 0o644).await.unwrap();
            // kup refuses arguments that PowerShell cannot pass to a program unchanged.
            let _ = shell.run(&Command::change(["C:\\k\\kubeadm.exe", "upgrade", word.as_str()])).await;
        }
    });
    let all = trees();
    let lines = trees().lines().count();
    let kinds: std::collections::BTreeSet<&str> = all.lines().collect();
    assert!(lines > 60, "{lines} scripts were read");
    assert!(!kinds.iter().any(|tree| tree.starts_with("broken")), "{kinds:#?}");
    // The five kinds are a cmdlet, a method, reading a file, writing a file, and a program.
    assert_eq!(kinds.len(), 5, "{kinds:#?}");
}
