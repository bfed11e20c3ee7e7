name: Bug report
description: Report incorrect behavior or a misleading hint
labels: [bug]
body:
  - type: markdown
    attributes:
      value: |
        This report is public. kup masks known secrets, but its files contain node names, workload names and command
        output. Review them before you attach them. To report a vulnerability, see SECURITY.md.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: Include the command that you ran and its final output.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Output of `kup --version`
    validations:
      required: true
  - type: textarea
    id: cluster
    attributes:
      label: Cluster
      description: Kubernetes version, installer, OS, container runtime and node count.
    validations:
      required: true
  - type: textarea
    id: run
    attributes:
      label: Run details, if a run started
      description: Attach the output of `kup why RUN` and `kup show RUN --json`. `kup runs` lists the runs.
  - type: textarea
    id: files
    attributes:
      label: Files to reproduce the problem
      description: >-
        Attach your playbook and extensions, and the output of `kup capture`, which describes your cluster for the
        simulator and contains no Secrets.
