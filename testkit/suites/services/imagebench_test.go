//go:build e2e

// This file measures what a new version of a large image costs when one small layer has changed.

package services

import (
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
)

func BenchmarkImageLayer(b *testing.B) {
	const size, versions = 200 << 20, 3
	builder, hosts := newPodman(b, "localhost").importBase(b, fmt.Sprint("head -c ", size, " /dev/urandom >bin/large")), newPodman(b, "localhost").forHosts(b)
	m := newTeam(b, fleet.Options{Fsync: true}, "rollout: {watch: 0s}")
	m.run("host", "label", "host-2", "env=other")
	m.run("host", "label", "host-3", "env=other")
	service := m.write("service.yaml", "image: image\nrun: exec httpd -f -p $PORT\nhealth: {http: /, steady: 0s}")
	// A file with a single hard link was written for this version. The others are shared with the previous version.
	written := func(dir string) (sum float64) {
		for text := range strings.FieldsSeq(hosts.run(b, "find "+dir+" -type f -links 1 -printf '%s '")) {
			n, _ := strconv.ParseFloat(text, 64)
			sum += n
		}
		return sum
	}
	figures := map[string][]time.Duration{}
	for i := range versions {
		version, store := fmt.Sprint("1.0.", i), filepath.Join(m.dir, "cas")
		builder.run(b, fmt.Sprintf(`cd %s; rm -rf next image; mkdir next; cd next; echo %s >index.html; head -c 1048576 /dev/urandom >code
			printf 'FROM %s\nCOPY index.html code /' >Dockerfile; podman build --quiet -t shop .; podman save --quiet --uncompressed --format oci-dir -o ../image shop`, m.dir, version, baseImage))
		before := written(store)
		m.run("release", "create", "shop", version, "--file", filepath.Join(m.dir, "image")+"=image", "--file", service)
		require.Greater(b, written(store), before)
		b.ReportMetric(100*(written(store)-before)/size, "stored-%")

		began := time.Now()
		r := m.rollout("deploy", version, "--wait")
		live := r.FinishedAt.Sub(began)
		b.ReportMetric(100*written(filepath.Join(m.Hosts()[0].Dir(), "environments", production, "revisions", r.Revision))/size, "sent-%")
		m.await("the old container has gone", func() bool {
			<-time.After(200 * time.Millisecond)
			return len(strings.Fields(hosts.run(b, "podman ps --all --quiet"))) == 1
		})

		l, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(b, err)
		require.NoError(b, l.Close())
		began = time.Now()
		id := builder.run(b, fmt.Sprintf("podman run --detach --publish %s:80 shop httpd -f", l.Addr()))
		m.await("it answers", func() bool { _, err := get(http.DefaultClient, "http://"+l.Addr().String()); return err == nil })
		byHand := time.Since(began)
		builder.run(b, "podman rm --force --time 0 "+id)
		figures["podman-ms"], figures["beyond-ms"] = append(figures["podman-ms"], byHand), append(figures["beyond-ms"], live-byHand)
	}
	reportMedians(b, figures)
}
