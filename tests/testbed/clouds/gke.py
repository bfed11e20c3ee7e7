"""Plays the API of GKE for the real `gcloud`: https://cloud.google.com/kubernetes-engine/docs/reference/rest"""

from pathlib import Path

from api import Json
from provider import CLUSTER, CONTROL_PLANE, GROUPS, Call, Operation, Provider, Refusal
from serving import Request, certificate

PROJECT = "shop"
LOCATION = "europe-west3"

ERRORS = {400: "INVALID_ARGUMENT", 404: "NOT_FOUND", 409: "FAILED_PRECONDITION"}


class Gke(Provider):
    old = "1.33.5-gke.1080000"
    new = "1.34.3-gke.1036000"
    label = "cloud.google.com/gke-nodepool"
    playbook = ("std/gke", "--set", f"cluster={CLUSTER}", "--set", f"location={LOCATION}", "--set", f"target=v{new}")
    forces = True

    def log_in(self, command: Path) -> dict[str, str]:
        # With this file, `gcloud` does not look for a metadata server.
        settings = self.folder / ".config/gcloud"
        settings.mkdir(parents=True)
        (settings / "gce").write_text("False")

        own_address = self.url.removeprefix("https://")
        return {
            "CLOUDSDK_PYTHON": str(command.with_name("python")),
            "CLOUDSDK_API_ENDPOINT_OVERRIDES_CONTAINER": f"{self.url}/",
            "CLOUDSDK_CORE_CUSTOM_CA_CERTS_FILE": str(certificate(self.folder)),
            "CLOUDSDK_AUTH_ACCESS_TOKEN": "invented",
            "CLOUDSDK_CORE_PROJECT": PROJECT,
            "CLOUDSDK_CORE_CHECK_GCE_METADATA": "false",
            "CLOUDSDK_CORE_DISABLE_USAGE_REPORTING": "true",
            "CLOUDSDK_COMPONENT_MANAGER_DISABLE_UPDATE_CHECK": "true",
            "CLOUDSDK_SURVEY_DISABLE_PROMPTS": "true",
            "GCE_METADATA_HOST": own_address,
            "GCE_METADATA_ROOT": own_address,
            "GCE_METADATA_IP": own_address,
        }

    def refuse(self, request: Request, refusal: Refusal) -> None:
        request.reply(refusal.status, {"error": {"code": refusal.status, "status": ERRORS[refusal.status], "message": str(refusal)}})

    def answer(self, call: Call) -> Json | None:
        if call.path[:5] != ["v1", "projects", PROJECT, "locations", LOCATION]:
            return None

        match call.method, call.path[5:]:
            case "GET", ["serverConfig"]:
                versions = [self.new, self.old]
                return {"defaultClusterVersion": self.old, "validMasterVersions": versions, "validNodeVersions": versions}
            case "GET", ["clusters", name] if name == CLUSTER:
                return self.cluster()
            case "GET", ["clusters", name, "nodePools", pool] if name == CLUSTER and pool in GROUPS:
                return self.pool(pool)
            case "GET", ["operations"]:
                return {"operations": [self.shown(operation) for operation in self.operations]}
            case "GET", ["operations", wanted]:
                return self.shown(self.operation(wanted))
            case "PUT", ["clusters", name] if name == CLUSTER:
                update = call.body["update"]
                version = update.get("desiredMasterVersion") or update["desiredNodeVersion"]
                return self.shown(self.begin(update.get("desiredNodePoolId", CONTROL_PLANE), version, self.new))
        return None

    def cluster(self) -> Json:
        return {
            "name": CLUSTER,
            "location": LOCATION,
            "zone": LOCATION,
            "endpoint": self.api.address,
            "status": "RECONCILING" if any(operation.is_running for operation in self.operations) else "RUNNING",
            "currentMasterVersion": self.versions[CONTROL_PLANE],
            "currentNodeVersion": min(self.versions[name] for name in GROUPS),
            "nodePools": [self.pool(name) for name in GROUPS],
        }

    def pool(self, name: str) -> Json:
        return {
            "name": name,
            "version": self.versions[name],
            "status": "RECONCILING" if self.is_busy(name) else "RUNNING",
            "config": {"imageType": "COS_CONTAINERD"},
            "upgradeSettings": {"maxSurge": 1, "strategy": "SURGE"},
        }

    def shown(self, operation: Operation) -> Json:
        base = f"{self.url}/v1/projects/1/locations/{LOCATION}"
        pool = f"/nodePools/{operation.part}" if operation.part in GROUPS else ""
        return {
            "name": operation.id,
            "zone": LOCATION,
            "operationType": "UPGRADE_NODES" if pool else "UPGRADE_MASTER",
            "status": "RUNNING" if operation.is_running else "DONE",
            "selfLink": f"{base}/operations/{operation.id}",
            "targetLink": f"{base}/clusters/{CLUSTER}{pool}",
        }
