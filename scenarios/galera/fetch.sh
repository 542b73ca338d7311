#!/bin/sh
# Unpacks Debian's build of a newer Galera library than Debian 13 has.
set -eu
package=pool/main/g/galera-4/galera-4_26.4.27-1_$(dpkg --print-architecture).deb
mkdir -p build/26.4.27
cd build/26.4.27
curl -fsSL -o galera.deb "https://deb.debian.org/debian/$package" ||
    curl -fsSL -o galera.deb "https://snapshot.debian.org/archive/debian/20261231T000000Z/$package"
dpkg -x galera.deb .
