#!/usr/bin/env bash
# expire.sh FILE...: on a control plane node, signs certificates again so that they expired yesterday.
# A file is a certificate next to its key, a PEM file with both, or a kubeconfig.
set -euo pipefail
pki=/etc/kubernetes/pki
cd "$(mktemp -d)"
touch index
printf '%s\n' '[ca]' default_ca=ca database=index new_certs_dir=. rand_serial=yes default_md=sha256 unique_subject=no \
  copy_extensions=copy policy=names '[names]' organizationName=optional commonName=supplied > config

sign() { # sign CERTIFICATE KEY: writes new.crt
  local ca=ca
  case $1 in *etcd*) ca=etcd/ca ;; *front-proxy*) ca=front-proxy-ca ;; esac
  openssl x509 -x509toreq -copy_extensions copy -in "$1" -signkey "$2" -out request
  openssl ca -batch -notext -config config -cert "$pki/$ca.crt" -keyfile "$pki/$ca.key" -in request -out new.crt \
    -startdate "$(date -ud '366 days ago' +%y%m%d%H%M%SZ)" -enddate "$(date -ud yesterday +%y%m%d%H%M%SZ)" 2> log ||
    { cat log >&2; exit 1; }
}

for file in "$@"; do
  case $file in
    *.crt)
      sign "$file" "${file%.crt}.key"
      cat new.crt > "$file"
      ;;
    *.pem)
      sign "$file" "$file"
      openssl pkey -in "$file" >> new.crt
      cat new.crt > "$file"
      ;;
    *.conf)
      for part in certificate key; do sed -n "s/.*client-$part-data: //p" "$file" | base64 -d > "$part"; done
      sign certificate key
      sed -i "s#client-certificate-data: .*#client-certificate-data: $(base64 -w0 new.crt)#" "$file"
      ;;
  esac
done
