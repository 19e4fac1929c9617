// This file contains the part of `build check` that reads a service.yaml beside the build file.

package deliverycmd

import (
	"bytes"
	"errors"
	"io/fs"
	"path/filepath"
	"regexp"

	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// manifest matches a Kubernetes or Knative manifest, which is often named service.yaml too.
var manifest = regexp.MustCompile(`(?m)^apiVersion:`)

// checkServiceFile validates service.yaml, if it exists, and prints its warnings. It runs only the
// checks that do not depend on an environment's settings.
func checkServiceFile(root string, note func(format string, args ...any)) error {
	text, err := textfile.Read(filepath.Join(root, service.DefaultServiceFile))
	if errors.Is(err, fs.ErrNotExist) || manifest.Match(text) {
		return nil
	}
	var s service.Service
	if err == nil {
		s, err = servicefile.ReadService(service.DefaultServiceFile, bytes.NewReader(text), service.Service.ValidateAlone)
	}
	if err != nil {
		return service.ErrServiceFile.Because("%v", err).Hinted("correct it before you push; docs/reference/services.md describes the file")
	}
	for _, warning := range (service.Revision{Service: s, Ignored: s.Ignored}).Warnings() {
		note("warning: %s: %s", service.DefaultServiceFile, warning)
	}
	return nil
}
