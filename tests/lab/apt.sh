# Functions that build Debian packages and their repositories.
pack() { # pack NAME VERSION DEPENDS DESCRIPTION DIR OUTDIR
  local name=$1 ver=$2 dep=$3 desc=$4 dir=$5 out=$6
  mkdir -p "$dir/DEBIAN" "$out"
  { echo "Package: $name"; echo "Version: $ver"; echo "Architecture: amd64"; echo "Section: admin"; echo "Priority: optional"
    echo "Maintainer: kup lab <lab@localhost>"; [ -z "$dep" ] || echo "Depends: $dep"
    echo "Installed-Size: $(du -sk "$dir" | cut -f1)"; echo "Homepage: https://kubernetes.io"; echo "Description: $desc"; } > "$dir/DEBIAN/control"
  # without compression, because this is faster
  dpkg-deb --root-owner-group -Znone -b "$dir" "$out/${name}_${ver}_amd64.deb" > /dev/null
}

index() ( # writes the index of a repository
  cd "$1"
  for f in amd64/*.deb; do
    dpkg-deb -f "$f"
    echo "Filename: $f"; echo "Size: $(stat -c %s "$f")"; echo "SHA256: $(sha256sum "$f" | cut -d' ' -f1)"; echo
  done > Packages
  gzip -kf9 Packages
  { echo "Origin: obs://build.opensuse.org/isv:kubernetes:core (lab)"; echo "Label: isv:kubernetes:core"; echo "Suite: deb"; echo "Architectures: amd64"
    echo "Date: $(LC_ALL=C date -u '+%a, %d %b %Y %H:%M:%S UTC')"; echo "SHA256:"
    for f in Packages Packages.gz; do echo " $(sha256sum "$f" | cut -d' ' -f1) $(stat -c %s "$f") $f"; done; } > Release
  rm -f InRelease Release.gpg
  gpg --homedir "$LAB/gpg" --batch --yes --clearsign -o InRelease Release 2>/dev/null
  gpg --homedir "$LAB/gpg" --batch --yes -abs -o Release.gpg Release 2>/dev/null
  gpg --homedir "$LAB/gpg" --batch --armor --export > Release.key
  gpgconf --homedir "$LAB/gpg" --kill all
)
