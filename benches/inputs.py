"""Generates the inputs of commands.py. The same random generator and size give the same text."""

import json
from collections.abc import Callable, Mapping
from random import Random

OLD, NEW = "v1.36.8", "v1.37.4"
PODS_PER_WORKER = 27


def cluster(dice: Random, workers: int) -> str:
    """Returns a cluster spec with a few pools, and workloads of all sizes. A third of them have a PDB."""
    text = f'version = "{OLD}"\ncontrol_plane = 3\n'
    general = workers - 2 * (workers // 5)
    for name, count in [("general", general), ("batch", workers // 5), ("memory", workers // 5)]:
        text += f'[[pool]]\nname = "{name}"\ncount = {count}\nzones = ["a", "b", "c"]\ncpu = "16"\nmemory = "64Gi"\n'

    # Each node also has a pod of this DaemonSet.
    text += '[[workload]]\nname = "logs"\nkind = "DaemonSet"\n'
    pods, number = workers * (PODS_PER_WORKER - 1), 0
    while pods > 1:
        number += 1
        replicas = min(pods, dice.choice([2, 2, 3, 3, 3, 4, 6, 10, 20, 40]))
        is_database = replicas == 3 and dice.random() < 0.3
        place = f'name = "app{number}"\nnamespace = "team{number % 40}"\n'
        text += f'[[workload]]\n{place}kind = "{"StatefulSet" if is_database else "Deployment"}"\n'
        text += f'replicas = {replicas}\nstartup = "{dice.choice([2, 5, 10, 20])}s"\n'
        if is_database or dice.random() < 0.3:
            text += f'[[budget]]\n{place}max_unavailable = "25%"\n'
        pods -= replicas
    return text


def edits(dice: Random, number: int) -> str:
    return f"""each node in workers {{
    let edit = write file "/etc/app{number}.conf" text="limit = {dice.randrange(1000)}"
    when edit.changed {{ restart service "app{number}" }}
  }}"""


def drains(dice: Random, number: int) -> str:
    return f"""each node in workers {{
    drain
    write file "/etc/app{number}.conf" text="limit = {dice.randrange(1000)}"
    wait healthy
    uncordon
  }}"""


def handlers(dice: Random, number: int) -> str:
    """Puts all steps into the first stage."""
    return f"""let edit{number} = write file "/etc/app{number}.conf" text="limit = {dice.randrange(1000)}"
    when edit{number}.changed {{ restart service "app{number}" }}"""


def data(dice: Random, number: int) -> str:
    """Uses a template, a list that was read, the result of the previous stage, `during` and a stage's rollback."""
    previous = f"${{ticket{number - 1}}}" if number else "none"
    return f"""on failure {{ rollback }}
  let ticket{number} = run command "echo T-{dice.randrange(1000)} {previous}" on=local {{ undo {{ run command "echo close" on=local }} }}
  each team in teams {{ read command "echo ${{team}}" on=local }}
  each node in workers {{
    during {{ run command "lbctl disable ${{node}}" on=local {{ undo {{ run command "lbctl enable ${{node}}" on=local }} }} }}
    write file "/etc/peers{number}.conf" template="./peers.j2"
  }}"""


def retries(dice: Random, number: int) -> str:
    return f"""run command "migrate {number}" on=local {{
    retry {dice.randint(2, 5)} backoff 1s..1m
    undo {{ run command "migrate --down {number}" on=local }}
  }}"""


StageBody = Callable[[Random, int], str]
STAGE_BODIES: list[StageBody] = [edits, drains, handlers, data, retries]
TEMPLATE = "{% for peer in workers if peer.name != node.name %}\npeer {{ peer.name }}\n{% endfor %}\n"


def playbook(dice: Random, body: StageBody, count: int) -> str:
    bodies = [body(dice, number) for number in range(count)]
    if body is handlers:
        bodies = ["each node in workers {\n    " + "\n    ".join(bodies) + "\n  }"]
    header = 'playbook "Many stages"\n'
    if body is data:
        header += 'let teams: [string] = read command "cat teams" on=local\n'
    return header + "".join(f"\nstage s{number} {{\n  {text}\n}}\n" for number, text in enumerate(bodies))


def tested_playbook(dice: Random, tests: int) -> str:
    text = playbook(dice, drains, 2)
    for number in range(tests):
        text += f'\ntest "number {number}" {{\n  on sim(1+{dice.randint(2, 4)}@{OLD})\n  expect done\n}}\n'
    return text


def fleet(clusters: int) -> str:
    names = [f"c{number}" for number in range(clusters)]
    text = f'name = "shop"\ntarget = "{NEW}"\n'
    for wave, members in enumerate([names[:1], names[1:]]):
        text += f'[[wave]]\nname = "wave{wave}"\nclusters = {json.dumps(members)}\n'
    return text + "[cluster]\n" + "".join(f'{name}.sim = "1+2@{OLD}"\n' for name in names)


def manifests(dice: Random, objects: int) -> str:
    kinds = [("apps/v1", "Deployment"), ("v1", "ConfigMap"), ("policy/v1beta1", "PodDisruptionBudget"), ("batch/v1", "CronJob")]
    text = ""
    for number, (version, kind) in enumerate(dice.choices(kinds, k=objects)):
        text += f"---\napiVersion: {version}\nkind: {kind}\nmetadata:\n  name: app{number}\n  labels: {{ team: t{number % 40} }}\n"
    return text


def inventory(dice: Random, hosts: int) -> str:
    lines = [f"w{number} ansible_host=10.1.{number // 250}.{number % 250 + 1} rack=r{dice.randrange(20)}" for number in range(hosts)]
    return "[kube_control_plane]\ncp1 ansible_host=10.0.0.1\n[kube_node]\n" + "\n".join(lines) + "\n"


def module(dice: Random, number: int) -> str:
    return f'task tune part{number} () {{\n  write file "/etc/part{number}.conf" text="{dice.randrange(1000)}" on=local\n}}\n'


def editor_session(text: str) -> str:
    """Returns the messages of an editor that opens a playbook and closes again."""
    document = {"uri": "file:///stages.kup", "languageId": "kup", "version": 0, "text": text}
    messages: list[dict[str, object]] = [
        {"id": 1, "method": "initialize", "params": {"capabilities": {}}},
        {"method": "initialized", "params": {}},
        {"method": "textDocument/didOpen", "params": {"textDocument": document}},
        {"id": 2, "method": "textDocument/documentSymbol", "params": {"textDocument": {"uri": document["uri"]}}},
        {"id": 3, "method": "shutdown"},
        {"method": "exit"},
    ]
    bodies = [json.dumps({"jsonrpc": "2.0"} | message) for message in messages]
    return "".join(f"Content-Length: {len(body)}\r\n\r\n{body}" for body in bodies)


def agent_request(tool: str, arguments: Mapping[str, object]) -> str:
    meta = {"io.modelcontextprotocol/protocolVersion": "2026-07-28", "io.modelcontextprotocol/clientCapabilities": {}}
    params = {"name": tool, "arguments": arguments, "_meta": meta}
    return json.dumps({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}) + "\n"
