# What CI runs.
ci:
    .ci/run

# The check for each change.
check:
    tests/scripts/change.sh

# The tests on a real cluster.
lab:
    tests/lab/run.sh

# The main job on a simulated cluster.
demo:
    cargo run --release --locked -- run playbooks/kubeadm-minor.kup --sim --set target=v1.37.4 --yes

# The figures of the benches' README.
bench:
    cargo bench -p kup-runtime
