#!/bin/sh
# tests/rustc.sh RUSTC ARGUMENTS...: compiles a crate of kup for the tests. A test program contains a second copy of its crate. To
# optimize this copy takes minutes, and saves seconds. The engine and the language are small, and have many random cases.
case " $* " in
  *" kup_engine "* | *" kup_dsl "*) exec "$@" ;;
  *" --test "*) exec "$@" -C opt-level=0 ;;
  *) exec "$@" ;;
esac
