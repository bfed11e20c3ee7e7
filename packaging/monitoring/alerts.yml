# Prometheus alerts for kup runs. Add this file to `rule_files` in your Prometheus configuration.
# `kup doc metrics` describes the metrics. A run can alert for up to one day after its last sample.
groups:
  - name: kup
    rules:
      - alert: KupWaitsForPerson
        expr: last_over_time(kup_run_waits_for_person{kup_simulated=""}[1d]) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: kup run {{ $labels.instance }} needs attention.
          description: The run is waiting for approval, is paused, or has failed. `kup status {{ $labels.instance }}` shows the next command.

      # A run's last sample shows whether it finished or paused.
      - alert: KupHasStopped
        expr: |
          (last_over_time(kup_nodes_left{kup_simulated=""}[1d]) > 0
            unless on (job, instance) kup_nodes_left)
          unless on (job, instance) (last_over_time(kup_run_waits_for_person[1d]) == 1)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: kup run {{ $labels.instance }} stopped unexpectedly.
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
          summary: kup run {{ $labels.instance }} is retrying many failed steps.
          description: '`kup why` shows the causes.'
