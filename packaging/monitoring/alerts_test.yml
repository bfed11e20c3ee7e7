# `promtool test rules alerts_test.yml` checks when the alerts are raised. `tests/tools/prometheus.rs` runs it.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  # The run pauses after 10 minutes, and another process finishes it 50 minutes later.
  - interval: 1m
    input_series:
      - series: kup_run_waits_for_person{job="kup", instance="paused"}
        values: 0x9 1 _x49 0x5
      - series: kup_nodes_left{job="kup", instance="paused"}
        values: 2x10 _x49 2x4 0
      - series: kup_run_waits_for_person{job="kup", instance="simulated", kup_simulated="true"}
        values: 1x120
    alert_rule_test:
      - alertname: KupWaitsForPerson
        eval_time: 9m
      - alertname: KupWaitsForPerson
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, job: kup, instance: paused}
            exp_annotations:
              summary: kup run paused needs attention.
              description: The run is waiting for approval, is paused, or has failed. `kup status paused` shows the next command.
      - alertname: KupHasStopped
        eval_time: 40m
      - alertname: KupWaitsForPerson
        eval_time: 70m
      - alertname: KupHasStopped
        eval_time: 90m

  # The machine with kup is lost after 10 minutes.
  - interval: 1m
    input_series:
      - series: kup_run_waits_for_person{job="kup", instance="lost"}
        values: 0x10
      - series: kup_nodes_left{job="kup", instance="lost"}
        values: 3x10
    alert_rule_test:
      - alertname: KupHasStopped
        eval_time: 10m
      - alertname: KupHasStopped
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, job: kup, instance: lost}
            exp_annotations:
              summary: kup run lost stopped unexpectedly.
              description: Nodes may be out of service. Continue the run with `kup resume lost`.

  # The run pauses while a node is out of service, so its metrics end.
  - interval: 1m
    input_series:
      - series: kup_node_out_of_service_seconds{job="kup", instance="paused", k8s_node_name="w1"}
        values: 0+60x70
    alert_rule_test:
      - alertname: KupNodeOutOfService
        eval_time: 90m
        exp_alerts:
          - exp_labels: {severity: warning, job: kup, instance: paused, k8s_node_name: w1}
            exp_annotations:
              summary: Node w1 has been out of service for more than an hour.
              description: '`kup why w1` shows the reason.'

  - interval: 1m
    input_series:
      - series: kup_node_out_of_service_seconds{job="kup", instance="r", k8s_node_name="w1"}
        values: 0+60x90
      - series: kup_steps_retried_total{job="kup", instance="r"}
        values: 0+1x90
    alert_rule_test:
      - alertname: KupNodeOutOfService
        eval_time: 60m
      - alertname: KupNodeOutOfService
        eval_time: 62m
        exp_alerts:
          - exp_labels: {severity: warning, job: kup, instance: r, k8s_node_name: w1}
            exp_annotations:
              summary: Node w1 has been out of service for more than an hour.
              description: '`kup why w1` shows the reason.'
      - alertname: KupRetriesOften
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: kup, instance: r}
            exp_annotations:
              summary: kup run r is retrying many failed steps.
              description: '`kup why` shows the causes.'
