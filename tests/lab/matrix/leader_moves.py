"""The row of the matrix that shows what a new leader of etcd costs the clients of the API, without kup and without an upgrade."""

import json
import time
from typing import TYPE_CHECKING

from cluster import Cluster

if TYPE_CHECKING:
    from rows import Trial

MOVES = 40
PKI = "/etc/kubernetes/pki/etcd"


def etcdctl(cluster: Cluster, words: str) -> str:
    login = f"--cacert {PKI}/ca.crt --cert {PKI}/server.crt --key {PKI}/server.key"
    return cluster.on(cluster.planes[0], f"crictl exec $(crictl ps -q --name '^etcd$') etcdctl {login} {words}")


def move_leader(cluster: Cluster) -> None:
    members = json.loads(etcdctl(cluster, "endpoint status --cluster -w json"))
    addresses = {member["Status"]["header"]["member_id"]: member["Endpoint"] for member in members}
    leader = members[0]["Status"]["leader"]
    follower = next(member for member in addresses if member != leader)
    etcdctl(cluster, f"--endpoints {addresses[leader]} move-leader {follower:x}")


def leader_moves(trial: "Trial") -> None:
    """moves the leader of etcd 40 times with etcdctl, and counts the moves after which a request takes more than 2 s"""
    cluster = trial.cluster
    periods = []
    for _ in range(MOVES):
        began = time.time()
        move_leader(cluster)
        periods.append((began, time.time()))
        time.sleep(2)

    # The clients log a request when it has ended, and etcd gives up after 7 s.
    time.sleep(10)
    log = cluster.folder / "api.jsonl"
    requests = [json.loads(line) for line in log.read_text().splitlines()] if log.exists() else []
    slow = [request["at"] for request in requests if request["seconds"] > 2]
    harmful = sum(any(began <= at <= ended for at in slow) for began, ended in periods)
    trial.figures["moves"] = {"all": MOVES, "with_slow_request": harmful}
