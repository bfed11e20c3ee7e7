# Helm values for Cilium while it runs alongside flannel.
operator: { unmanagedPodWatcher: { restart: false } }  # do not restart pods on the old network
cni: { customConf: true, uninstall: false }             # do not take over any node yet
tunnelPort: 8473                                        # flannel uses 8472
ipam: { mode: cluster-pool, operator: { clusterPoolIPv4PodCIDRList: ["10.245.0.0/16"] } }  # a range that nothing else uses
policyEnforcementMode: never                            # pods on the old network have no identity
bpf: { hostLegacyRouting: true }                        # route between both networks
