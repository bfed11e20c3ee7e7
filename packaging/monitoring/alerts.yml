# Alerts for Prometheus about runs of kup. Add this file to `rule_files` in the configuration of Prometheus.
# `kup doc metrics` describes the metrics. The alerts consider a run until one day after its last sample.
groups:
  - name: kup
    rules:
      - alert: KupWaitsForPerson
        expr: last_over_time(kup_run_waits_for_person{kup_simulated=""}[1d]) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Run {{ $labels.instance }} of kup waits for a person.
          description: It asks for an approval, is paused, or has failed. `kup status {{ $labels.instance }}` shows the next command.

      # The last sample of a run shows whether it has ended or paused.
      - alert: KupHasStopped
        expr: |
          (last_over_time(kup_nodes_left{kup_simulated=""}[1d]) > 0
            unless on (job, instance) kup_nodes_left)
          unless on (job, instance) (last_over_time(kup_run_waits_for_person[1d]) == 1)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: kup does not work on run {{ $labels.instance }} any more.
          description: Nodes may be out of service. Continue the run with `kup resume {{ $labels.instance }}`.

      - alert: KupNodeOutOfService
        expr: last_over_time(kup_node_out_of_service_seconds{kup_simulated=""}[1d]) > 3600
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.k8s_node_name }} has been out of service for more than an hour.
          description: '`kup why {{ $labels.k8s_node_name }}` shows the reason.'

      - alert: KupRetriesOften
        expr: increase(kup_steps_retried_total{kup_simulated=""}[15m]) > 10
        labels:
          severity: warning
        annotations:
          summary: Many steps of run {{ $labels.instance }} fail and are retried.
          description: '`kup why` shows the causes.'
