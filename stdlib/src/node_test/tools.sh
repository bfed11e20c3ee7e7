# shellcheck shell=sh
# sh -c THIS kup-test-tools: prints "lacks PROGRAM" for each missing program that the test of a node needs, and "image NAME" for
# each stored image with `pause` in its name. Without such an image, it prints "sandbox NAME" from the settings of the runtime.
for program in awk bash ip nsenter ss timeout; do
  command -v "$program" > /dev/null || echo "lacks $program"
done

# RKE2 keeps its clients outside of the search path.
if [ -d /var/lib/rancher/rke2/bin ]; then
  export PATH="$PATH:/var/lib/rancher/rke2/bin" CONTAINERD_ADDRESS=/run/k3s/containerd/containerd.sock
fi
stored=$( { timeout 10 ctr -n k8s.io images ls -q || timeout 10 crictl images -o json; } 2> /dev/null | tr -s ' ",[]' '\n' | grep pause)
if [ -n "$stored" ]; then
  echo "$stored" | sed 's/^/image /'
else
  { containerd config dump || crio config; } 2> /dev/null |
    sed -En "s/^[ #]*(sandbox|sandbox_image|pause_image) = ['\"](.+)['\"]\$/sandbox \\2/p"
fi
