// This file contains the timeout for storing an upload.

package access

import "time"

// storePace is the assumed minimum write speed of the artifact store, in bytes per second. It determines an upload's timeout, which is 17 minutes for
// the largest output (4 GiB). Even a slow disk or a busy S3 is faster. A shorter timeout is not needed, because the connection detects a dead daemon.
const storePace = 4 << 20

// StoreTime returns the extra timeout for storing size bytes after the upload has finished. Both the daemon and its
// client add it to their usual timeouts.
//
// Much of the work starts only after the last byte. An S3 blob is named by its digest, so it is only then sent from the
// daemon's disk. A file must be synced, and an existing copy must be read.
func StoreTime(size int64) time.Duration {
	return time.Duration((size+storePace-1)/storePace) * time.Second
}
