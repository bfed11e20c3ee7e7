# The JSON objects of the simulated cluster and its tools. `object!("eks.group", name, ...)` replaces each `$name` by a value.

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

api.bookmark:
  kind: $kind
  apiVersion: $version
  metadata: { resourceVersion: $revision, creationTimestamp: null, annotations: { k8s.io/initial-events-end: "true" } }

api.eviction_resource:
  { name: pods/eviction, singularName: "", namespaced: true, group: policy, version: v1, kind: Eviction, verbs: [create] }

api.patch_operation:
  parameters: [{ name: fieldValidation, in: query, schema: { type: string } }]
  responses: {}
  x-kubernetes-group-version-kind: { group: $group, version: $version, kind: $kind }

api.resource:
  name: $name
  singularName: $singular
  namespaced: $namespaced
  kind: $kind
  verbs: [create, delete, get, list, patch, update, watch]

api.resource_list: { kind: APIResourceList, apiVersion: v1, groupVersion: $version, resources: $resources }

api.version:
  major: "1"
  minor: $minor
  gitVersion: $version
  gitCommit: "0000000000000000000000000000000000000000"
  gitTreeState: clean
  buildDate: "2025-08-13T14:15:20Z"
  goVersion: go1.24.5
  compiler: gc
  platform: linux/amd64
  emulationMajor: "1"
  emulationMinor: $emulated
  minCompatibilityMajor: "1"
  minCompatibilityMinor: $compatible

cluster.api_service:
  apiVersion: apiregistration.k8s.io/v1
  kind: APIService
  metadata: { name: v1.$group }
  spec: { group: $group, version: v1, groupPriorityMinimum: 17000, versionPriority: 15 }
  status:
    conditions:
      - { type: Available, status: "True", lastTransitionTime: $now, reason: Local, message: Local APIServices are always available }

cluster.apiserver_endpoints:
  apiVersion: discovery.k8s.io/v1
  kind: EndpointSlice
  addressType: IPv4
  metadata: { name: kubernetes, namespace: default, labels: { kubernetes.io/service-name: kubernetes } }
  endpoints: $endpoints
  ports: [{ name: https, port: 6443, protocol: TCP }]

cluster.budget:
  apiVersion: policy/v1
  kind: PodDisruptionBudget
  metadata: { name: $name, namespace: $namespace }
  spec: $spec
  status: { currentHealthy: 0, desiredHealthy: 0, disruptionsAllowed: 0, expectedPods: 0 }

cluster.lease:
  apiVersion: coordination.k8s.io/v1
  kind: Lease
  metadata: { name: $name, namespace: $namespace }
  spec: { holderIdentity: $holder, leaseDurationSeconds: $seconds, renewTime: $now }

cluster.namespace:
  apiVersion: v1
  kind: Namespace
  metadata: { name: $name, labels: { kubernetes.io/metadata.name: $name } }
  spec: { finalizers: [kubernetes] }
  status: { phase: Active }

cluster.node:
  apiVersion: v1
  kind: Node
  metadata:
    name: $name
    labels:
      beta.kubernetes.io/arch: amd64
      kubernetes.io/arch: amd64
      kubernetes.io/hostname: $name
      beta.kubernetes.io/os: $system
      kubernetes.io/os: $system
    annotations: { node.alpha.kubernetes.io/ttl: "0", volumes.kubernetes.io/controller-managed-attach-detach: "true" }
  spec: { podCIDR: $cidr }
  status:
    capacity: { cpu: "4", memory: "16384000Ki", ephemeral-storage: "103079200Ki", pods: "110" }
    allocatable: {}
    addresses: [{ type: InternalIP, address: $address }, { type: Hostname, address: $name }]
    daemonEndpoints: { kubeletEndpoint: { Port: 10250 } }
    nodeInfo:
      machineID: $machine_id
      systemUUID: $machine_id
      bootID: $boot_id
      kernelVersion: $kernel
      osImage: $os
      containerRuntimeVersion: "containerd://1.7.27"
      kubeletVersion: $kubelet
      kubeProxyVersion: ""
      operatingSystem: $system
      architecture: amd64
    conditions:
      - { type: NetworkUnavailable, status: "False", lastTransitionTime: $now, reason: FlannelIsUp, message: Flannel is running on this node }

cluster.replica_set:
  apiVersion: apps/v1
  kind: ReplicaSet
  metadata: { name: $name, namespace: $namespace, labels: $labels, ownerReferences: [$owner] }
  spec: { replicas: $replicas, selector: $selector, template: $template }
  status: { replicas: 0 }

cluster.workload:
  apiVersion: apps/v1
  kind: $kind
  metadata: { name: $name, namespace: $namespace, labels: $labels }
  spec:
    selector: { matchLabels: $labels }
    template:
      metadata: { labels: $labels }
      spec: { containers: [{ name: $name, image: $image }], terminationGracePeriodSeconds: 30 }
  status: {}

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

etcd.member: { ID: $id, name: $name, peerURLs: [$peer], clientURLs: [$client], isLearner: $learner }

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

helm.revision:
  { revision: $number, updated: $updated, status: $status, chart: $chart, app_version: $version, description: $description }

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

kubespray.proxy_config:
  apiVersion: v1
  kind: ConfigMap
  metadata: { name: kube-proxy, namespace: kube-system }
  data: { kubeconfig.conf: "server: https://127.0.0.1:6443\n" }
