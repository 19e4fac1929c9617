// Package units writes durations and sizes in the same way for the status, the command line and the console.
package units

import (
	"fmt"
	"time"

	"github.com/dustin/go-humanize"
)

// Span writes milliseconds the way people read a duration: 850 ms, 3.2 s, 4m10s, 3h05m, 12d.
func Span(ms int64) string {
	d := time.Duration(ms) * time.Millisecond
	switch {
	case ms < 0:
		return "unknown"
	case d < time.Second:
		return fmt.Sprintf("%d ms", ms)
	case d < time.Minute:
		return fmt.Sprintf("%.1f s", d.Seconds())
	case d < time.Hour:
		return fmt.Sprintf("%dm%02ds", int(d.Minutes()), int(d.Seconds())%60)
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh%02dm", int(d.Hours()), int(d.Minutes())%60)
	}
	return fmt.Sprintf("%dd", int(d.Hours())/24)
}

// Bytes writes a size as the messages of the daemons do: 512 B, 1.5 KiB, 20 MiB.
func Bytes(n int64) string { return humanize.IBytes(uint64(max(0, n))) }
