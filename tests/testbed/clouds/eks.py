"""Plays the API of EKS for the real `aws`: https://docs.aws.amazon.com/eks/latest/APIReference/"""

from pathlib import Path

from api import Api, Json
from nodes import Nodes
from provider import CLUSTER, CONTROL_PLANE, GROUPS, Call, Operation, Provider, Refusal
from serving import Request, certificate

# The installed version of each add-on, and the default for the new version of the cluster.
ADDONS = {
    "vpc-cni": ("v1.20.4-eksbuild.1", "v1.20.4-eksbuild.1"),
    "aws-ebs-csi-driver": ("v1.44.0-eksbuild.1", "v1.51.1-eksbuild.1"),
}

ERRORS = {400: "InvalidParameterException", 404: "ResourceNotFoundException", 409: "ResourceInUseException"}


class Eks(Provider):
    old = "1.33"
    new = "1.34"
    label = "eks.amazonaws.com/nodegroup"
    playbook = ("std/eks", "--set", f"cluster={CLUSTER}", "--set", f"target=v{new}")

    def __init__(self, api: Api, nodes: Nodes, folder: Path) -> None:
        super().__init__(api, nodes, folder)
        self.versions |= {name: installed for name, (installed, _) in ADDONS.items()}

    def git_version(self, version: str) -> str:
        return f"v{version}.3-eks-ab12cd3"

    def log_in(self, command: Path) -> dict[str, str]:
        return {
            "AWS_ENDPOINT_URL": self.url,
            "AWS_CA_BUNDLE": str(certificate(self.folder)),
            "AWS_ACCESS_KEY_ID": "invented",
            "AWS_SECRET_ACCESS_KEY": "invented",
            "AWS_DEFAULT_REGION": "eu-central-1",
            "AWS_EC2_METADATA_DISABLED": "true",
        }

    def refuse(self, request: Request, refusal: Refusal) -> None:
        request.reply(refusal.status, {"message": str(refusal)}, {"x-amzn-ErrorType": ERRORS[refusal.status]})

    def answer(self, call: Call) -> Json | None:
        match call.method, call.path:
            case "GET", ["cluster-versions"]:
                wanted = [one for one in (self.new, self.old) if call.query.get("clusterVersions", one) == one]
                return {"clusterVersions": [{"clusterVersion": one, "versionStatus": "STANDARD_SUPPORT"} for one in wanted]}
            case "GET", ["addons", "supported-versions"]:
                names = [name for name in ADDONS if call.query.get("addonName", name) == name]
                return {"addons": [self.offer(name, call.query.get("kubernetesVersion", self.new)) for name in names]}
            case "GET", ["clusters", name, *path] if name == CLUSTER:
                return self.read(path, call.query)
            case "POST", ["clusters", name, *path] if name == CLUSTER:
                return self.post(path, call.body)
        return None

    def read(self, path: list[str], query: dict[str, str]) -> Json | None:
        match path:
            case []:
                cluster = {"name": CLUSTER, "version": self.versions[CONTROL_PLANE], "endpoint": f"https://{self.api.address}"}
                return {"cluster": cluster | self.state(CONTROL_PLANE)}
            case ["node-groups"]:
                return {"nodegroups": list(GROUPS)}
            case ["node-groups", name] if name in GROUPS:
                group = {"nodegroupName": name, "version": self.versions[name], "amiType": "AL2023_x86_64_STANDARD"}
                sizes = {"scalingConfig": {"desiredSize": GROUPS[name]}, "updateConfig": {"maxUnavailable": 1}}
                return {"nodegroup": group | sizes | self.state(name)}
            case ["addons"]:
                return {"addons": list(ADDONS)}
            case ["addons", name] if name in ADDONS:
                return {"addon": {"addonName": name, "addonVersion": self.versions[name]} | self.state(name)}
            case ["fargate-profiles"]:
                return {"fargateProfileNames": []}
            case ["updates"]:
                part = query.get("nodegroupName") or query.get("addonName") or CONTROL_PLANE
                return {"updateIds": [operation.id for operation in self.operations if operation.part == part]}
            case ["updates", wanted]:
                return self.update(self.operation(wanted))
        return None

    def post(self, path: list[str], body: Json) -> Json | None:
        match path:
            case ["insights"]:
                return {"insights": []}
            case ["updates"]:
                return self.update(self.begin(CONTROL_PLANE, body["version"], self.new))
            case ["node-groups", name, "update-version"] if name in GROUPS:
                self.forces = body.get("force", False)
                return self.update(self.begin(name, body["version"], self.new))
            case ["addons", name, "update"] if name in ADDONS:
                return self.update(self.begin(name, body["addonVersion"], ADDONS[name][1]))
        return None

    def state(self, part: str) -> Json:
        return {"status": "UPDATING" if self.is_busy(part) else "ACTIVE", "health": {"issues": []}, "tags": {}}

    def offer(self, addon: str, cluster_version: str) -> Json:
        installed, default = ADDONS[addon]
        compatibility = {"clusterVersion": cluster_version, "defaultVersion": True}
        version = {"addonVersion": default if cluster_version == self.new else installed, "compatibilities": [compatibility]}
        return {"addonName": addon, "addonVersions": [version]}

    def update(self, operation: Operation) -> Json:
        status = "InProgress" if operation.is_running else "Successful"
        errors = []
        if operation.blocked_by:
            status = "Failed"
            message = f"Reached max retries while trying to evict pods from nodes in node group {operation.part}"
            node = operation.blocked_by["spec"]["nodeName"]
            errors.append({"errorCode": "PodEvictionFailure", "errorMessage": message, "resourceIds": [node]})
        return {"update": {"id": operation.id, "type": "VersionUpdate", "status": status, "errors": errors}}
