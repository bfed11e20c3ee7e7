# Helm values for Cilium after the migration.
rollOutCiliumPods: true  # restart the agents with these values
tunnelPort: 8473
ipam: { mode: cluster-pool, operator: { clusterPoolIPv4PodCIDRList: ["10.245.0.0/16"] } }
