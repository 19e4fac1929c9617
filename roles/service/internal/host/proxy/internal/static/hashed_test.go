// This file tests which file names count as hashed.

package static

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestOnlyNamesWithAHashOutliveTheirVersion(t *testing.T) {
	for _, name := range []string{
		"application-3f9a1c0e77b2d4c8.css", "css/base.523eb49842a7.css", "main.8c1e04ab.chunk.js", "8c1e04ab.woff2",
		"index-BxK3fA_d.js", "vendor-Di-wrTda.js.map", "chunk-QZ4WNE7H.js", "chunks/D8kq2LmP.js",
		"k3Jd9_aQx7LmN2pR5tVwY/_buildManifest.js",
	} {
		assert.True(t, hasHash(name), name)
	}
	for _, name := range []string{
		"app.js", "customers.csv", "export-20260101.csv", "export-AllUsers.csv", "scan-passport.png", "Passport.png",
		"jquery-3.7.1.min.js", "2026/01/invoice_00012345.pdf", "IMG_20260101.jpg",
	} {
		assert.False(t, hasHash(name), name)
	}
}
