# Refuses the test pod of kup, as a policy engine can.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: refuse-test-pod}
spec:
  matchConstraints:
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}
    objectSelector:
      matchExpressions: [{key: kup.dev/node-test, operator: Exists}]
  validations:
  - {expression: "false", message: this cluster allows only known pods}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: refuse-test-pod}
spec:
  policyName: refuse-test-pod
  validationActions: [Deny]
