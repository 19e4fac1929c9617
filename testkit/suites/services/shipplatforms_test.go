//go:build e2e

// This file tests which digest `forgeyard ship` records for a tag that has variants for several processors.

package services

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

// publishIndex gives the tag shop:1 an index of this machine's variant shop:own and of a foreign one, whose tag is the
// second argument. It prints the digest of the index.
const publishIndex = `
api=http://` + runtimes.Registry + `/v2/shop/manifests
entry() {
	curl -sf --noproxy '*' -D head -o body -H 'Accept: application/vnd.oci.image.manifest.v1+json' \
		-H 'Accept: application/vnd.docker.distribution.manifest.v2+json' $api/$1
	printf '{"mediaType": "%%s", "size": %%s, "digest": "sha256:%%s", "platform": {"os": "linux", "architecture": "%%s"}}' \
		$(sed -n 's/^Content-Type: //p' head | tr -d '\r') $(wc -c <body) $(sha256sum <body | cut -c-64) $2
}
type=application/vnd.oci.image.index.v1+json
echo "{\"schemaVersion\": 2, \"mediaType\": \"$type\", \"manifests\": [$(entry own %s), $(entry %s s390x)]}" >index
curl -sf --noproxy '*' -X PUT -H "Content-Type: $type" --data-binary @index $api/1
echo sha256:$(sha256sum <index | cut -c-64)`

func TestShipBindsATagToItsPresentIndexOfAllProcessors(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		const repository = runtimes.Registry + "/shop"
		s := newShipShop(t, rt, fleet.Options{}, "")
		for _, tag := range []string{"own", "foreign", "rebuilt"} {
			s.build(repository+":"+tag, tag)
			rt.Sh(t, "$RUNTIME push "+repository+":"+tag)
		}
		// The second index has the same variant for this host, which then knows that image by three digests.
		for _, foreign := range []string{"foreign", "rebuilt", "foreign"} {
			index := strings.TrimSpace(s.sh(fmt.Sprintf(publishIndex, runtime.GOARCH, foreign)))
			s.ship("own", "--image", repository+":1")
			require.Contains(t, s.sh("forgeyard env service "+production), "@"+index)
		}
	}, runtimes.Podman, runtimes.Docker)
}
