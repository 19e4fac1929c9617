// This file tests the choice of an encoding. Package proxy tests whole answers.

package compress

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCompressionIsChosenFromAcceptEncoding(t *testing.T) {
	for accepted, want := range map[string]encoding{
		"": "", "identity": "", "br, *": "", "GZIP": "gzip", "gzip, deflate, br, zstd": "zstd", "zstd;q=0, gzip": "gzip", "gzip; q=0": "",
		"zstd;q=0.5, gzip;q=0.9": "gzip", "gzip;q=x": "",
	} {
		require.Equal(t, want, chooseEncoding([]string{accepted}), accepted)
	}
}
