"""Tests how the figures are computed, and which runs the pages show. The runs here are made up."""

import unittest

import api_clients
import page


def run(row: str, kup: str, nodes: str = "1+2", **fields: object) -> dict:
    setup = {"from": "v1.36.8", "to": "v1.37.3", "nodes": nodes, "layout": "kubeadm", "systems": ["Debian 12"]}
    figures = {"passed": True, "pauses": [], "seconds": 300, "requests": 100, "failed_requests": 0}
    return {"row": row, "kup": kup, "command": f"matrix/run {row}"} | setup | figures | fields


def fault(kup: str, seed: int) -> dict:
    return run("hop", kup, fault={"seed": seed, "kind": "full disk", "step": "workers/w1/drain"})


OLD = [run("by-hand", "0.1.0"), run("hop", "0.1.0")]


class Figures(unittest.TestCase):
    def test_failed_and_stalled_requests_are_downtime(self) -> None:
        self.assertEqual(api_clients.downtime([(0.01, False), (1.5, False)], rate=4), 0)
        self.assertEqual(api_clients.downtime([(0.01, True), (3, True), (7, False)], rate=4), 10.25)

    def test_a_comparison_stays_until_both_methods_are_repeated(self) -> None:
        new = [run("hop", "0.2.0"), run("by-hand", "0.2.0")]
        self.assertEqual(page.comparisons([*OLD, new[0]]), {"1+2": OLD})
        self.assertTrue(page.other_section([*OLD, new[0]]))

        self.assertEqual(page.comparisons(OLD + new), {"1+2": new})
        self.assertFalse(page.other_section(OLD + new))

    def test_equal_results_share_a_row(self) -> None:
        runs = [run("kills", "0.1.0"), run("kills", "0.1.0", passed=False, problem="timeout"), run("kills", "0.1.0")]
        rows = page.other_section(runs)[2:-1]
        self.assertEqual([row.split(" | ", 3)[3] for row in rows], ["passed | 2 |", "**failed:** timeout | 1 |"])

    def test_different_setups_are_not_compared(self) -> None:
        for difference in [{"systems": ["Debian 13"]}, {"nodes": "1+1"}, {"note": "busy"}, {"command": "matrix/run hop --smooth"}]:
            self.assertEqual(page.comparisons([*OLD, run("hop", "0.1.0") | difference])["1+2"], OLD)

    def test_a_new_version_replaces_only_the_faults_that_it_repeats(self) -> None:
        runs = [fault("0.1.0", 1), fault("0.1.0", 2), fault("0.2.0", 1), run("hop", "0.2.0")]
        self.assertEqual(page.fault_runs(runs), runs[1:3])

    def test_the_readme_shows_one_version_and_hides_no_failure(self) -> None:
        hops = [{"api_down_seconds": 1, "failed_requests": 1}, {"api_down_seconds": 2}, {"passed": False}]
        runs = [*OLD, run("by-hand", "0.2.0", "3+2"), *(run("hop", "0.2.0", "3+2") | hop for hop in hops)]
        text = "\n".join(page.headline(runs))

        self.assertNotIn("0.1.0", text)
        self.assertIn("| 3+2 | kup 0.2.0 | 5m00s (1 of 3 runs failed) | 1.5 s | 1 of 100 | 3 |", text)

    def test_the_readme_counts_the_faults_of_its_version_and_their_seeds(self) -> None:
        faults = [fault("0.1.0", 1) | {"pauses": ["drain"]}, fault("0.1.0", 1), fault("0.1.0", 2) | {"passed": False}]
        text = "\n".join(page.headline([*OLD, *faults, fault("0.2.0", 3)]))

        self.assertIn("2 of 3 upgrades finished (2 seeds), 1 of them after `kup resume`", text)

    def test_a_comparison_is_in_the_manual_or_in_the_lab(self) -> None:
        runs = [*OLD, run("by-hand", "0.2.0", "3+2"), run("hop", "0.2.0", "3+2")]
        manual, lab = "\n".join(page.measurements(runs)), "\n".join(page.recorded_results(runs))

        self.assertEqual(("kup 0.2.0" in manual, "kup 0.1.0" in manual), (True, False))
        self.assertEqual(("kup 0.2.0" in lab, "kup 0.1.0" in lab), (False, True))

    def test_more_workers_and_batches_get_their_own_rows(self) -> None:
        batched = run("hop", "0.2.0", "1+8", batch="25%", command="matrix/run hop --batch 25%", seconds=200)
        rows = page.headline([*OLD, batched, run("by-hand", "0.2.0", "1+8"), run("hop", "0.2.0", "1+8")])[2:5]
        self.assertEqual(
            [row.split(" | not measured")[0] for row in rows],
            [
                "| 1+8 | by hand | 5m00s",
                "| 1+8 | kup 0.2.0 | 5m00s",
                "| 1+8 | kup 0.2.0 with `batch=25%` | 3m20s",
            ],
        )


if __name__ == "__main__":
    unittest.main()
