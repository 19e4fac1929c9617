// This file contains the errors of stores, archives and logs.

package artifact

import (
	"errors"
	"net/http"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/artifact/internal/tarball"
	"github.com/forgeyard/forgeyard/roles/store"
)

// These are the errors of the artifact store. Their Kind is StorageFailure unless noted otherwise.
var (
	// ErrUnavailable (FY-CAS-001) means that the store did not respond in time. It has the kind TransportFailure, and
	// can be retried.
	ErrUnavailable = &cluster.Error{
		Kind: cluster.TransportFailure, Code: "FY-CAS-001", Message: "the artifact store cannot be reached",
		Hint: "check the store and the network path to it; jobs that need it wait, and coordination continues",
	}
	// ErrCorrupt (FY-CAS-002) means that stored bytes do not have the digest that names them.
	ErrCorrupt = &cluster.Error{
		Kind: cluster.StorageFailure, Code: "FY-CAS-002", Message: "a stored blob is damaged",
		Hint: "restore the blob from a backup, or store the same bytes again; check the disk",
	}
	// ErrMissing (FY-CAS-003) means that the blob does not exist.
	ErrMissing = &cluster.Error{Kind: cluster.StorageFailure, Code: "FY-CAS-003", Message: "the artifact store has no such blob"}
	// ErrOtherCluster (FY-CAS-004) means that the store belongs to another cluster, or that the file which records its owner is gone.
	ErrOtherCluster = &cluster.Error{
		Kind: cluster.StorageFailure, Code: "FY-CAS-004", Message: "this artifact store belongs to another cluster",
		Hint: "give each cluster a store of its own; check the store's URL and this node's certificate",
	}
	// ErrURL (FY-CAS-005) means that the store's URL or its credentials cannot be used.
	ErrURL = &cluster.Error{
		Kind: cluster.StorageFailure, Code: "FY-CAS-005", Message: "the artifact store's URL cannot be used",
		Hint: "write file:///directory or s3://bucket/prefix?endpoint=host:port; credentials come from the environment or a file",
	}
	// ErrRefused (FY-CAS-006) means that the store refuses this node's credentials or the access.
	ErrRefused = &cluster.Error{
		Kind: cluster.StorageFailure, Code: "FY-CAS-006", Message: "the artifact store refuses access",
		Hint: "check the credentials, the bucket's name and policy, or the directory's owner",
	}
	// ErrFull (FY-CAS-007) means that no space is left. It is retryable, although only an operator or the collector can
	// free space.
	ErrFull = &cluster.Error{
		Kind: cluster.StorageFailure, Code: "FY-CAS-007", Message: "the artifact store is full", Hint: "free or add space; pending uploads are then stored",
	}
)

// The errors for content that a store rejects.
var (
	// ErrTooLarge (FY-CAS-008) means that the content exceeds the size limit. Nothing was stored.
	ErrTooLarge = &access.Fault{Status: http.StatusRequestEntityTooLarge, Code: "FY-CAS-008", Message: "the content exceeds the size limit"}
	// ErrMismatch (FY-CAS-009) means that the data does not match its declared digest; nothing was stored.
	ErrMismatch = &access.Fault{
		Status: http.StatusUnprocessableEntity, Code: "FY-CAS-009", Message: "the data does not match its declared digest", Hint: "send the data again",
	}
)

// The reasons to refuse an archive; the message names the entry.
var (
	// ErrEscape (FY-TAR-001) means that a path is absolute, leaves the tree with "..", or passes through a link.
	ErrEscape = tarball.ErrEscape
	// ErrSpecial (FY-TAR-003) means that an entry is a device, a pipe, a socket, a sparse file or of an unknown type.
	ErrSpecial = tarball.ErrSpecial
	// ErrLimit (FY-TAR-006) means that the archive is larger than allowed, by one of the Limits.
	ErrLimit = tarball.ErrLimit
	// ErrArchive (FY-TAR-007) means that the input is not an archive, or is damaged.
	ErrArchive = tarball.ErrArchive
)

// These are the errors of operations on logs.
var (
	// ErrGap (FY-LOG-001) means that a chunk starts after the log's end; see GapError.
	ErrGap = &access.Fault{
		Status: http.StatusConflict, Code: "FY-LOG-001", Message: "bytes before this chunk are missing",
		Hint: "send the log again, starting at the offset where the stored part ends",
	}
	// ErrChunk (FY-LOG-002) means that a log chunk is empty, is larger than MaxChunk, or has a position that is out of range.
	ErrChunk = &access.Fault{Status: http.StatusUnprocessableEntity, Code: "FY-LOG-002", Message: "the log chunk is refused"}
	// ErrNoLease (FY-LOG-003) means that the lease does not exist or belongs to another agent.
	ErrNoLease = &access.Fault{Status: http.StatusNotFound, Code: "FY-LOG-003", Message: "no such lease"}
)

// Retryable reports whether the same call may succeed later. That is so if the artifact store is unreachable or full, or
// if a database error is retryable. An unknown outcome is retryable too, because every call in this package is idempotent.
func Retryable(err error) bool {
	return errors.Is(err, ErrUnavailable) || errors.Is(err, ErrFull) ||
		errors.Is(err, store.ErrUnavailable) || errors.Is(err, store.ErrUnknown) || errors.Is(err, store.ErrReadOnly) ||
		store.Retryable(err)
}
