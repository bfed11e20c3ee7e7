#!/usr/bin/env bash
# tests/scripts/select.sh: reads the paths of changed files, and prints the tests that matter for them as a filter for cargo-nextest.
set -euo pipefail

# The tests of the command whose names begin with one of these patterns.
commands=(architecture::)
# The crates whose own tests run. Those of their users would take minutes to compile.
crates=()

while IFS= read -r path; do
  case $path in
    *.md) commands+=(docs::); continue ;;
    tests/support/fixtures/*) crates+=(kup-fixtures) ;;
    tests/support/testing/*) crates+=(kup-testing) ;;
    tests/support/* | tests/main.rs) commands+=(cli::upgrade:: support::) ;;
    tests/plan/laws/*.kup) commands+=(plan::laws::corpus::) ;;
    tests/runbooks/*) commands+=(plan::rehearsal:: language::samples::) ;;
    tests/released/*) commands+=(released::) ;;
    tests/scripts/lint* | tests/lint-exempt.txt) commands+=(tools::lint::) ;;
    tests/scripts/select.sh) commands+=(architecture::selection::) ;;
    tests/*.rs)
      module=${path#tests/} module=${module%.rs} module=${module%/mod}
      commands+=("${module//\//::}::")
      ;;
    editors/*) commands+=(docs::language:: tools::editors:: tools::treesitter::) ;;
    playbooks/*) commands+=(cli::upgrade:: cli::test::the_shipped playbooks::upgrades::spelled_out::) ;;
    stdlib/providers/*) crates+=(kup-providers) ;;
    dsl/* | engine/* | operations/* | runtime/* | sim/* | stdlib/*) crates+=("kup-${path%%/*}") ;;
    src/*) crates+=(kup) ;;
    Cargo.*) crates+=(kup kup-{dsl,engine,runtime,sim,stdlib,providers,operations}) ;;
  esac
  # The tests of a command or of a subject have the name of its file or folder. They can be in a subdirectory.
  if [[ $path =~ ^(.*/)?src/(.*)\.(rs|kup)$ ]]; then
    IFS=/ read -ra names <<< "${BASH_REMATCH[2]}"
    for name in "${names[@]}"; do
      case $name in cli | commands | lib | mod | tests) ;; *) commands+=("(cli|language|plan|playbooks|recovery|simulator)::(\\w+::)?${name%s}\\w*::") ;; esac
    done
  fi
done

units=
if [ ${#crates[@]} -gt 0 ]; then
  commands+=(cli::upgrade::)
  packages=$(printf 'package(%s)\n' "${crates[@]}" | sort -u | paste -sd '|' -)
  # The rehearsals with many seeds take minutes.
  units=" | (($packages) - binary_id(kup::kup) - test(/^rehearsal::tests::/))"
fi
echo "(binary_id(kup::kup) & test(/^($(printf '%s\n' "${commands[@]}" | sort -u | paste -sd '|' -))/))$units"
