# What the API server knows about the fields of objects. `FieldRules` in field_rules.rs describes each list.

selectable:
  - metadata.name
  - metadata.namespace
  - spec.nodeName
  - spec.unschedulable
  - status.phase
  - involvedObject.name
  - involvedObject.namespace
  - involvedObject.kind
  - involvedObject.uid
  - reason
  - type

fixed_metadata: [name, namespace, uid, creationTimestamp, generation, deletionTimestamp, resourceVersion]

unowned: [apiVersion, kind, status]

unowned_metadata: [name, namespace, creationTimestamp, resourceVersion, uid, generation, managedFields, selfLink]

list_keys:
  conditions: [type]
  containers: [name]
  env: [name]
  ephemeralContainers: [name]
  hostAliases: [ip]
  imagePullSecrets: [name]
  initContainers: [name]
  ownerReferences: [uid]
  ports: [port, protocol]
  ports of a container: [containerPort, protocol]
  secrets: [name]
  topologySpreadConstraints: [topologyKey, whenUnsatisfiable]
  volumeDevices: [devicePath]
  volumeMounts: [mountPath]
  volumes: [name]
  webhooks: [name]
