# The built-in kinds that the simulated API serves. `Kind` in kind.rs describes the fields.

- name: ConfigMap
  resource: configmaps
  version: v1
  namespaced: true

- name: Endpoints
  resource: endpoints
  version: v1
  namespaced: true

- name: Event
  resource: events
  version: v1
  namespaced: true

- name: Namespace
  resource: namespaces
  version: v1
  has_status: true

- name: Node
  resource: nodes
  version: v1
  has_status: true

- name: PersistentVolumeClaim
  resource: persistentvolumeclaims
  version: v1
  namespaced: true
  has_status: true
  new_field: { parent: /spec, name: volumeAttributesClassName, since: 34 }

- name: PersistentVolume
  resource: persistentvolumes
  version: v1
  has_status: true

- name: Pod
  resource: pods
  version: v1
  namespaced: true
  has_status: true
  new_field: { parent: /spec, name: resources, since: 34 }

- name: ResourceQuota
  resource: resourcequotas
  version: v1
  namespaced: true
  has_status: true

- name: Secret
  resource: secrets
  version: v1
  namespaced: true

- name: ServiceAccount
  resource: serviceaccounts
  version: v1
  namespaced: true

- name: Service
  resource: services
  version: v1
  namespaced: true

- name: MutatingWebhookConfiguration
  resource: mutatingwebhookconfigurations
  group: admissionregistration.k8s.io
  version: v1

- name: ValidatingWebhookConfiguration
  resource: validatingwebhookconfigurations
  group: admissionregistration.k8s.io
  version: v1

- name: CustomResourceDefinition
  resource: customresourcedefinitions
  group: apiextensions.k8s.io
  version: v1
  has_status: true

- name: APIService
  resource: apiservices
  group: apiregistration.k8s.io
  version: v1
  has_status: true

- name: DaemonSet
  resource: daemonsets
  group: apps
  version: v1
  namespaced: true
  has_status: true
  has_fixed_selector: true
  new_field: { parent: /spec/template/spec, name: resources, since: 34 }

- name: Deployment
  resource: deployments
  group: apps
  version: v1
  namespaced: true
  has_status: true
  has_fixed_selector: true
  new_field: { parent: /spec/template/spec, name: resources, since: 34 }

- name: ReplicaSet
  resource: replicasets
  group: apps
  version: v1
  namespaced: true
  has_status: true
  new_field: { parent: /spec/template/spec, name: resources, since: 34 }

- name: StatefulSet
  resource: statefulsets
  group: apps
  version: v1
  namespaced: true
  has_status: true
  has_fixed_selector: true
  new_field: { parent: /spec/template/spec, name: resources, since: 34 }

- name: Job
  resource: jobs
  group: batch
  version: v1
  namespaced: true
  has_status: true
  new_field: { parent: /spec/template/spec, name: resources, since: 34 }

- name: CertificateSigningRequest
  resource: certificatesigningrequests
  group: certificates.k8s.io
  version: v1

- name: Lease
  resource: leases
  group: coordination.k8s.io
  version: v1
  namespaced: true

- name: EndpointSlice
  resource: endpointslices
  group: discovery.k8s.io
  version: v1
  namespaced: true

- name: NetworkPolicy
  resource: networkpolicies
  group: networking.k8s.io
  version: v1
  namespaced: true

- name: PodDisruptionBudget
  resource: poddisruptionbudgets
  group: policy
  version: v1
  namespaced: true
  has_status: true

- name: ClusterRoleBinding
  resource: clusterrolebindings
  group: rbac.authorization.k8s.io
  version: v1

- name: ClusterRole
  resource: clusterroles
  group: rbac.authorization.k8s.io
  version: v1

- name: RoleBinding
  resource: rolebindings
  group: rbac.authorization.k8s.io
  version: v1
  namespaced: true

- name: Role
  resource: roles
  group: rbac.authorization.k8s.io
  version: v1
  namespaced: true

- name: DeviceClass
  resource: deviceclasses
  group: resource.k8s.io
  version: v1
  since: 34

- name: ResourceClaim
  resource: resourceclaims
  group: resource.k8s.io
  version: v1
  namespaced: true
  has_status: true
  since: 34

- name: ResourceClaimTemplate
  resource: resourceclaimtemplates
  group: resource.k8s.io
  version: v1
  namespaced: true
  since: 34

- name: ResourceSlice
  resource: resourceslices
  group: resource.k8s.io
  version: v1
  since: 34

- name: PriorityClass
  resource: priorityclasses
  group: scheduling.k8s.io
  version: v1

- name: CSIDriver
  resource: csidrivers
  group: storage.k8s.io
  version: v1

- name: StorageClass
  resource: storageclasses
  group: storage.k8s.io
  version: v1

- name: VolumeAttachment
  resource: volumeattachments
  group: storage.k8s.io
  version: v1
  has_status: true

- name: VolumeAttributesClass
  resource: volumeattributesclasses
  group: storage.k8s.io
  version: v1
  since: 34
