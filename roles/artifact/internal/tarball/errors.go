// Package tarball packs trees into archives, and unpacks untrusted archives. Package artifact exports its API.
package tarball

import (
	"errors"
	"net/http"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
)

// These errors are the reasons to refuse an archive. Their messages name the offending entry.
var (
	// ErrEscape (FY-TAR-001) means that a path is absolute, leaves the tree with "..", or passes through a link.
	ErrEscape = &access.Fault{
		Status: http.StatusUnprocessableEntity, Code: "FY-TAR-001", Message: "an archive entry's path points outside the archive's root folder",
	}
	// ErrLink (FY-TAR-002) means that a link leads, or may lead, out of the tree.
	ErrLink = &access.Fault{
		Status: http.StatusUnprocessableEntity, Code: "FY-TAR-002", Message: "a link in the archive points outside the archive's root folder",
	}
	// ErrSpecial (FY-TAR-003) means that an entry is a device, a pipe, a socket, a sparse file or of an unknown type.
	ErrSpecial = &access.Fault{Status: http.StatusUnprocessableEntity, Code: "FY-TAR-003", Message: "an entry is neither file, directory nor link"}
	// ErrPrivileged (FY-TAR-004) means that an entry carries setuid, setgid or sticky bits.
	ErrPrivileged = &access.Fault{Status: http.StatusUnprocessableEntity, Code: "FY-TAR-004", Message: "an archive entry has setuid, setgid or sticky bits"}
	// ErrTypeSwitch (FY-TAR-005) means that a path appears twice as different kinds of entry.
	ErrTypeSwitch = &access.Fault{
		Status: http.StatusUnprocessableEntity, Code: "FY-TAR-005", Message: "the archive has two entries of different types at the same path",
	}
	// ErrLimit (FY-TAR-006) means that the archive is larger than allowed, by one of the Limits.
	ErrLimit = &access.Fault{Status: http.StatusRequestEntityTooLarge, Code: "FY-TAR-006", Message: "the archive is larger than allowed"}
	// ErrArchive (FY-TAR-007) means that the input is not an archive, or is damaged.
	ErrArchive = &access.Fault{Status: http.StatusUnprocessableEntity, Code: "FY-TAR-007", Message: "the archive cannot be read"}
	// ErrDestination (FY-TAR-008) means that the destination directory is not empty.
	ErrDestination = &access.Fault{Status: http.StatusConflict, Code: "FY-TAR-008", Message: "the directory to unpack into is not empty"}
)

// isOwn reports whether err is already one of Forgeyard's typed errors.
func isOwn(err error) bool {
	var fault *access.Fault
	var known *cluster.Error
	return errors.As(err, &fault) || errors.As(err, &known)
}
