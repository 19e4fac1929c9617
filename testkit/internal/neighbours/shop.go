// This file builds a container image of the sample application in the folder "shop". The application uses Express and node-postgres.

package neighbours

import (
	_ "embed"
	"fmt"
	"time"
)

const (
	// ShopPackages are the Debian packages that PackShop needs.
	ShopPackages = "nodejs node-express node-pg"
	// ShopStartTime is how long the web process waits before it listens.
	ShopStartTime = 10 * time.Second
	// JobOrder is an order number that lets tests check a graceful shutdown. If the sample shop's data
	// folder has a file named "job", its worker stores this order 20 s after being told to stop.
	JobOrder = 20
)

// ShopService is the application's service.yaml. It names the image shop.tar.
//
//go:embed shop/service.yaml
var ShopService string

//go:embed shop/shop.js
var shopSource string

// PackShop returns a script that runs in a Debian with ShopPackages and busybox, and prints the image's files as a tar archive.
func PackShop() string {
	return Pack("/usr/bin/node /usr/share/nodejs", "mkdir app; cat >app/shop.js <<'END'\n"+shopSource+"END")
}

// Pack returns a shell script that writes a tar archive to standard output. The archive holds busybox, the given paths and
// their shared libraries. The parameter finish is shell code that runs in the archive's root directory before it is packed.
func Pack(paths, finish string) string {
	return `tree=$(mktemp -d -p /tmp); trap 'rm -r $tree' EXIT; chmod 755 $tree; cd $tree
mkdir -p usr/bin usr/lib usr/lib64 etc; ln -s usr/bin usr/lib usr/lib64 .; install -d -m 1777 tmp
paths=$(echo /usr/bin/busybox ` + paths + `)
libraries=$(find -H $paths -type f \( -path '/usr/bin/*' -o -name '*.so*' \) -exec ldd {} + 2>/dev/null | grep -o '\s/[^ ]*' | sort -u)
cp --parents -rH --preserve=mode $paths .
for library in $libraries; do install -D $library .$library; done
for name in $(busybox --list); do [ -e usr/bin/$name ] || ln -s busybox usr/bin/$name; done
printf 'root:x:0:0::/:/bin/sh\nwww:x:33:33::/tmp:/bin/sh\n' >etc/passwd
` + finish + `
tar -c .`
}

// BuildShop returns a script that builds the image localhost/shop:ci with Podman. The script must run as root, and archive
// is the path that PackShop printed. The application answers /up with the given version. All versions share a single layer.
func BuildShop(archive, version string) string {
	return fmt.Sprintf(`podman image exists localhost/shop-base || podman import -q %s localhost/shop-base
printf '%%s\n' 'FROM localhost/shop-base' 'USER 33:33' 'ENV PATH=/bin VERSION=%s START_MS=%d' |
	podman build -q --pull=never -t localhost/shop:ci -f - $(mktemp -d)
`, archive, version, ShopStartTime.Milliseconds())
}
