// This file creates an image archive with new layers, which no fleet has stored yet.

package pushes

import "fmt"

// ArchiveScript returns a shell script that writes the container image archive shop.tar. The image has
// four new layers, which compress to a third of their size.
func ArchiveScript(megabytes int) string {
	return fmt.Sprintf("size=%d; %s", megabytes*250, archiveScript)
}

// archiveScript is a shell script that creates shop.tar, an image archive with four layers of $size kB each.
const archiveScript = `rm -rf shop.tar layers; mkdir layers; cd layers
for n in 1 2 3 4; do
	{ head -c $((size*3/10))kB /dev/urandom; head -c $((size*7/10))kB /dev/zero; } >$n
	ids="${ids:+$ids,}\"sha256:$(sha256sum $n | cut -c-64)\""
done
echo '{"architecture": "amd64", "os": "linux", "rootfs": {"type": "layers", "diff_ids": ['$ids']}}' >config.json
echo '[{"Config": "config.json", "Layers": ["1", "2", "3", "4"]}]' >manifest.json
tar --remove-files -cf ../shop.tar *; sync`
