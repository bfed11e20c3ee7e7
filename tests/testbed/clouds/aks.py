"""Plays the API of AKS and its login for the real `az`: https://learn.microsoft.com/en-us/rest/api/aks/"""

import json
from datetime import datetime
from pathlib import Path

from api import Json
from provider import CLUSTER, CONTROL_PLANE, GROUPS, Call, Provider, Refusal
from serving import Request, certificate

SUBSCRIPTION = "00000000-0000-0000-0000-000000000001"
RESOURCE_GROUP = "rg"
NODE_RESOURCE_GROUP = f"MC_{RESOURCE_GROUP}_{CLUSTER}"
ID = f"/subscriptions/{SUBSCRIPTION}/resourceGroups/{RESOURCE_GROUP}/providers/Microsoft.ContainerService/managedClusters/{CLUSTER}"

# With this tenant, `az` asks only the cloud itself for a token.
TENANT = "adfs"

ERRORS = {400: "BadRequest", 404: "ResourceNotFound", 409: "OperationNotAllowed"}

SETTINGS = """\
[cloud]
name = played
[core]
first_run = yes
collect_telemetry = no
survey_message = no
error_recommendation = off
instance_discovery = false
check_version = no
[auto-upgrade]
enable = no
[extension]
use_dynamic_install = no
"""

CLOUD = """\
[played]
endpoint_resource_manager = {url}/
endpoint_active_directory = {url}/{tenant}
endpoint_active_directory_resource_id = {url}/
profile = latest
"""


class Aks(Provider):
    old = "1.33.5"
    new = "1.34.3"
    label = "kubernetes.azure.com/agentpool"
    playbook = ("std/aks", "--set", f"group={RESOURCE_GROUP}", "--set", f"cluster={CLUSTER}", "--set", f"target=v{new}")

    def labels(self, group: str) -> dict[str, str]:
        return {self.label: group, "kubernetes.azure.com/cluster": NODE_RESOURCE_GROUP}

    def log_in(self, command: Path) -> dict[str, str]:
        user = {"name": "invented", "type": "servicePrincipal"}
        subscription = {"id": SUBSCRIPTION, "name": "shop", "state": "Enabled", "isDefault": True, "environmentName": "played"}

        # With a fresh result of its own search, `az` does not look for newer releases.
        [package] = command.parent.parent.glob("lib/python*/site-packages/azure_cli_core-*.dist-info")
        release = dict.fromkeys(["local", "pypi"], package.stem.removeprefix("azure_cli_core-"))
        searched = datetime.now().astimezone().strftime("%F %T.%f")

        files = {
            "config": SETTINGS,
            "clouds.config": CLOUD.format(url=self.url, tenant=TENANT),
            "azureProfile.json": json.dumps({"subscriptions": [subscription | {"user": user, "tenantId": TENANT}]}),
            "service_principal_entries.json": json.dumps([{"client_id": "invented", "tenant": TENANT, "client_secret": "invented"}]),
            "versionCheck.json": json.dumps({"versions": {"core": release, "azure-cli": release}, "update_time": searched}),
        }
        (self.folder / ".azure").mkdir()
        for name, text in files.items():
            (self.folder / ".azure" / name).write_text(text)
        return {"AZURE_CORE_COLLECT_TELEMETRY": "no", "REQUESTS_CA_BUNDLE": str(certificate(self.folder))}

    def refuse(self, request: Request, refusal: Refusal) -> None:
        request.reply(refusal.status, {"error": {"code": ERRORS[refusal.status], "message": str(refusal)}})

    def answer(self, call: Call) -> Json | None:
        login = f"{self.url}/{TENANT}"
        match call.path:
            case [*_, "openid-configuration"]:
                return {"issuer": login, "authorization_endpoint": f"{login}/oauth2/authorize", "token_endpoint": f"{login}/oauth2/token"}
            case [*_, "oauth2", "token"]:
                return {"access_token": "invented", "token_type": "Bearer", "expires_in": 3600}
        if call.path[:8] != ID.split("/")[1:]:
            return None

        match call.method, call.path[8:]:
            case "GET", []:
                return self.cluster()
            case "PUT", []:
                self.begin(CONTROL_PLANE, call.body["properties"]["kubernetesVersion"], self.new)
                return self.cluster()
            case "GET", ["upgradeProfiles", "default"]:
                return self.upgrades()
            case "GET", ["agentPools"]:
                return {"value": [{"name": name, "properties": self.pool(name)} for name in GROUPS]}
            case "GET", ["agentPools", name] if name in GROUPS:
                return {"name": name, "properties": self.pool(name)}
            case "PUT", ["agentPools", name] if name in GROUPS:
                self.begin(name, call.body["properties"]["orchestratorVersion"], self.new)
                return {"name": name, "properties": self.pool(name)}
        return None

    def shown_version(self, part: str) -> str:
        """AKS shows the new version from the start, also after a failure: https://github.com/Azure/AKS/issues/3558"""
        last = self.last(part)
        return last.version if last else self.old

    def state(self, part: str) -> Json:
        last = self.last(part)
        state: Json = {"provisioningState": "Upgrading" if self.is_busy(part) else "Succeeded", "powerState": {"code": "Running"}}
        if last and last.blocked_by:
            node, pod = last.blocked_by["spec"]["nodeName"], last.blocked_by["metadata"]["name"]
            message = f"Drain node {node} failed when evicting pod {pod}. Eviction failed with Too many Requests error."
            state |= {"provisioningState": "Failed", "status": {"provisioningError": {"code": "UpgradeFailed", "message": message}}}
        return state

    def cluster(self) -> Json:
        properties = {
            "kubernetesVersion": self.shown_version(CONTROL_PLANE),
            "currentKubernetesVersion": self.shown_version(CONTROL_PLANE),
            "fqdn": self.api.address,
            "nodeResourceGroup": NODE_RESOURCE_GROUP,
            "maxAgentPools": 100,
            "servicePrincipalProfile": {"clientId": "msi"},
            "agentPoolProfiles": [{"name": name} | self.pool(name) for name in GROUPS],
        }
        return {
            "id": ID,
            "name": CLUSTER,
            "location": "westeurope",
            "sku": {"name": "Base", "tier": "Standard"},
            "identity": {"type": "SystemAssigned"},
            "properties": properties | self.state(CONTROL_PLANE),
        }

    def pool(self, name: str) -> Json:
        return {
            "count": GROUPS[name],
            "vmSize": "Standard_D4s_v5",
            "type": "VirtualMachineScaleSets",
            "mode": "System",
            "osType": "Linux",
            "osSKU": "Ubuntu",
            "orchestratorVersion": self.shown_version(name),
            "currentOrchestratorVersion": self.shown_version(name),
            "upgradeSettings": {"maxSurge": "1"},
        } | self.state(name)

    def upgrades(self) -> Json:
        version = self.shown_version(CONTROL_PLANE)
        offered = [{"kubernetesVersion": self.new}] if version == self.old else []
        profile = {"kubernetesVersion": version, "osType": "Linux", "upgrades": offered}
        return {"name": "default", "properties": {"controlPlaneProfile": profile, "agentPoolProfiles": []}}
