# Applies fleet.toml from GitLab CI. Save it as .gitlab-ci.yml, and create a pipeline schedule.
apply:
  tags: [kup]
  resource_group: fleet
  timeout: 12h
  rules: [{ if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH }]
  variables: { KUP_STATE_DIR: /var/lib/kup, KUP_PARAM_snapshots: /var/lib/kup/snapshots }
  script: [kup fleet apply]
