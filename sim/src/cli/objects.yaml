# The JSON objects of the simulated tools and kubelets. `object!("eks.group", name, ...)` replaces each `$name` by a value.

aks.cluster:
  name: sim
  location: germanywestcentral
  kubernetesVersion: $version
  currentKubernetesVersion: $version
  nodeResourceGroup: $group
  fqdn: sim-1.hcp.germanywestcentral.azmk8s.io
  autoUpgradeProfile: { upgradeChannel: null, nodeOsUpgradeChannel: NodeImage }
  supportPlan: KubernetesOfficial
  provisioningState: $state
  powerState: { code: Running }
  agentPoolProfiles: $pools

aks.pool:
  name: $name
  orchestratorVersion: $version
  currentOrchestratorVersion: $version
  provisioningState: $state
  powerState: { code: Running }
  mode: $mode
  upgradeSettings: { maxSurge: "10%" }

eks.addon:
  addon:
    addonName: $name
    clusterName: sim
    status: $status
    addonVersion: $version
    addonArn: $arn
    createdAt: 1700000000
    modifiedAt: 1700000000
    health: { issues: [] }
    tags: {}

eks.addon_versions:
  addons:
    - addonName: $name
      type: networking
      owner: aws
      publisher: eks
      addonVersions:
        - addonVersion: $next
          architecture: [amd64, arm64]
          compatibilities: [{ clusterVersion: $cluster, platformVersions: ["*"], defaultVersion: false }]
        - addonVersion: $default
          architecture: [amd64, arm64]
          compatibilities: [{ clusterVersion: $cluster, platformVersions: ["*"], defaultVersion: true }]

eks.cluster:
  cluster:
    name: sim
    arn: "arn:aws:eks:eu-central-1:111122223333:cluster/sim"
    createdAt: 1700000000
    version: $version
    endpoint: "https://EXAMPLE.gr7.eu-central-1.eks.amazonaws.com"
    certificateAuthority: { data: $authority }
    roleArn: "arn:aws:iam::111122223333:role/eks"
    status: $status
    platformVersion: eks.12
    health: { issues: [] }
    upgradePolicy: { supportType: STANDARD }
    tags: {}

eks.group:
  nodegroup:
    nodegroupName: $name
    clusterName: sim
    version: $version
    status: $status
    nodegroupArn: $arn
    releaseVersion: $release
    createdAt: 1700000000
    modifiedAt: 1700000000
    capacityType: ON_DEMAND
    amiType: $image
    scalingConfig: { minSize: $count, maxSize: $most, desiredSize: $count }
    updateConfig: { maxUnavailable: 1 }
    health: { issues: [] }
    labels: {}
    tags: {}

eks.insights:
  insights:
    - id: 9cd91472-f99c-45a9-b7d7-54d4900dee85
      name: Deprecated APIs removed in the next Kubernetes version
      category: UPGRADE_READINESS
      kubernetesVersion: $version
      lastRefreshTime: 1700000000
      lastTransitionTime: 1700000000
      description: Checks for usage of deprecated APIs.
      insightStatus: { status: $status, reason: $reason }

eks.update:
  update:
    id: $id
    status: $status
    type: $kind
    params: [{ type: $parameter, value: $to }]
    createdAt: $began
    errors: $errors

etcd.status:
  Endpoint: $endpoint
  Status:
    header: $header
    version: $version
    dbSize: $size
    leader: $leader
    raftIndex: $index
    raftTerm: $term
    raftAppliedIndex: $index
    dbSizeInUse: $in_use

etcd.unhealthy: { endpoint: $endpoint, health: false, took: 5.001292715s, error: context deadline exceeded }

gke.cluster:
  currentEmulatedVersion: $emulated
  autopilot: { enabled: $autopilot }
  name: sim
  location: europe-west3
  selfLink: $link
  status: $status
  currentMasterVersion: $version
  nodePools: $pools
  releaseChannel: { channel: REGULAR }
  endpoint: "203.0.113.10"
  masterAuth: { clusterCaCertificate: $authority }

gke.operation: { name: $id, operationType: $kind, status: $status, targetLink: $link, startTime: $began, zone: europe-west3 }

gke.pool:
  name: $name
  version: $version
  status: $status
  upgradeSettings: { maxSurge: 1, strategy: SURGE }
  management: { autoRepair: true, autoUpgrade: true }

helm.workload:
  apiVersion: apps/v1
  kind: $kind
  metadata: { name: $name, namespace: $namespace, labels: $labels }
  spec:
    selector: { matchLabels: $labels }
    template:
      metadata: { labels: $labels, annotations: { checksum/config: $checksum } }
      spec:
        containers: [{ name: $name, image: $image }]
        tolerations: [{ operator: Exists }]
  status: {}

kubeadm.certificate: { name: $name, expirationDate: $date, residualTime: $seconds, externallyManaged: false, missing: false }

kubeadm.expiration:
  kind: CertificateExpirationInfo
  apiVersion: output.kubeadm.k8s.io/v1alpha3
  certificates: $certificates
  certificateAuthorities: $authorities

kubeadm.old_plan:
  kind: UpgradePlan
  apiVersion: output.kubeadm.k8s.io/v1alpha2
  components: $components
  configVersions: &configVersions
    - { group: kubeproxy.config.k8s.io, currentVersion: v1alpha1, preferredVersion: v1alpha1, manualUpgradeRequired: false }
    - { group: kubelet.config.k8s.io, currentVersion: v1beta1, preferredVersion: v1beta1, manualUpgradeRequired: false }

kubeadm.plan:
  kind: UpgradePlan
  apiVersion: output.kubeadm.k8s.io/v1alpha3
  availableUpgrades: $upgrades
  configVersions: *configVersions

kubelet.mirror_pod:
  apiVersion: v1
  kind: Pod
  metadata:
    name: $name
    namespace: kube-system
    labels: { component: $component, tier: control-plane }
    annotations:
      kubernetes.io/config.hash: $hash
      kubernetes.io/config.mirror: $hash
      kubernetes.io/config.seen: $seen
      kubernetes.io/config.source: file
    ownerReferences: [{ apiVersion: v1, kind: Node, name: $node, uid: $uid, controller: true }]
  spec:
    nodeName: $node
    hostNetwork: true
    priorityClassName: system-node-critical
    containers: [{ name: $component, image: $image, command: $command }]
    tolerations: [{ operator: Exists, effect: NoExecute }]
    terminationGracePeriodSeconds: 30
  status: { phase: Pending, qosClass: Burstable }
