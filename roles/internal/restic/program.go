// This file finds the installed restic, and knows which features each version has.

package restic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"
)

// Version is restic's major, minor and patch number.
type Version [3]int

// These are the versions of restic that introduced the features that this package uses.
var (
	oldestSupported = Version{0, 14, 0} // added compressed repositories
	sparseRestores  = Version{0, 15, 0}
	restVariables   = Version{0, 16, 1} // added RESTIC_REST_USERNAME and RESTIC_REST_PASSWORD
	xattrFilters    = Version{0, 18, 0}
)

func (v Version) String() string { return fmt.Sprintf("%d.%d.%d", v[0], v[1], v[2]) }

func (v Version) has(feature Version) bool { return slices.Compare(v[:], feature[:]) >= 0 }

// Program finds restic on the PATH. The zero value is ready for use, and safe for concurrent use.
type Program struct {
	mu      sync.Mutex
	file    fs.FileInfo // the executable whose version is cached
	version Version
}

// Find returns the path and the version of restic. For a restic that is too old it returns the version and an error.
func (p *Program) Find() (path string, v Version, err error) {
	if path, err = exec.LookPath("restic"); err != nil {
		return "", v, errors.New("this machine has no restic; install the package restic")
	}
	if v, err = p.versionOf(path); err != nil {
		return "", v, fmt.Errorf("%s does not report its version: %w", path, err)
	}
	if !v.has(oldestSupported) {
		return "", v, fmt.Errorf("this machine has restic %s; install %s or later", v, oldestSupported)
	}
	return path, v, nil
}

// versionOf returns the version of the restic at path. It caches the result until the file changes.
func (p *Program) versionOf(path string) (v Version, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	file, err := os.Stat(path)
	if err != nil {
		return v, err
	}
	if os.SameFile(file, p.file) && file.ModTime().Equal(p.file.ModTime()) {
		return p.version, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	answer, err := exec.CommandContext(ctx, path, "version").Output()
	if err == nil {
		_, err = fmt.Sscanf(string(answer), "restic %d.%d.%d", &v[0], &v[1], &v[2])
	}
	if err == nil {
		p.file, p.version = file, v
	}
	return v, err
}

// Variables adds to a repository's secrets what restic inherits from this process: the proxies, and the region of S3.
func Variables(secrets map[string]string) map[string]string {
	all := map[string]string{}
	for _, name := range []string{"HTTPS_PROXY", "HTTP_PROXY", "NO_PROXY", "https_proxy", "http_proxy", "no_proxy", "AWS_REGION", "AWS_DEFAULT_REGION"} {
		if value := os.Getenv(name); value != "" {
			all[name] = value
		}
	}
	maps.Copy(all, secrets)
	if region := cmp.Or(secrets["AWS_DEFAULT_REGION"], all["AWS_REGION"]); region != "" {
		all["AWS_DEFAULT_REGION"] = region // restic reads the region only from AWS_DEFAULT_REGION.
	}
	return all
}

// variables returns what restic needs in its environment to reach the repository.
func (c Client) variables() map[string]string {
	all := Variables(c.Secrets)
	all["RESTIC_REPOSITORY"] = cmp.Or(all["RESTIC_REPOSITORY"], c.Address)
	server, isREST := strings.CutPrefix(c.Address, "rest:")
	if user := all["RESTIC_REST_USERNAME"]; isREST && user != "" && !c.Version.has(restVariables) {
		if address, err := url.Parse(server); err == nil { // if the address is invalid, restic reports that
			address.User = url.UserPassword(user, all["RESTIC_REST_PASSWORD"])
			all["RESTIC_REPOSITORY"] = "rest:" + address.String()
		}
	}
	return all
}
