name: Bug report
description: kup did something wrong, or gave wrong advice
labels: [bug]
body:
  - type: markdown
    attributes:
      value: |
        This report is public. kup hides the secrets that it knows, but its files have the names of your nodes and
        applications, and the output of commands. Read them before you attach them. For a vulnerability, see SECURITY.md.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: Include the command that you entered, and its last screen.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: The output of `kup --version`
    validations:
      required: true
  - type: textarea
    id: cluster
    attributes:
      label: The cluster
      description: Its version, installer, operating system and container runtime, and the number of its nodes.
    validations:
      required: true
  - type: textarea
    id: run
    attributes:
      label: The run, if it has begun
      description: Attach the output of `kup why RUN` and `kup show RUN --json`. `kup runs` lists the runs.
  - type: textarea
    id: files
    attributes:
      label: The files with which we can repeat it
      description: >-
        Attach your playbook and extensions, and the output of `kup capture`. That is a copy of the cluster for the
        simulator, without Secrets.
