#!/bin/sh
# tests/scripts/rustc.sh RUSTC ARGUMENTS...: compiles a crate for the tests. A test program contains a second copy of its crate. To
# optimize this copy takes minutes, and saves seconds. The engine and the language are small, and have many random cases.
case " $* " in
  *" --test "*) ;;
  *) exec "$@" ;;
esac

case " $* " in
  *" --crate-name kup_engine "* | *" --crate-name kup_dsl "*) level=1 ;;
  *) level=0 ;;
esac
exec "$@" -C opt-level=$level -C codegen-units=256 -C overflow-checks=on
