// This file tests the timeout for reading a PROXY protocol header.

package edge

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAnIncompleteProxyHeaderIsCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ours, theirs := net.Pipe()
		go func() { _, _ = io.WriteString(ours, "\r\n\r\n\x00\r\nQUIT\n") }()
		began := time.Now()
		_, err := (&proxiedConn{Conn: theirs, host: NewHost(nil)}).Read(make([]byte, 1))
		require.Error(t, err)
		require.Equal(t, headerTimeout, time.Since(began))
	})
}
