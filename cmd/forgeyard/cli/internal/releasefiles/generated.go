// This file generates the service's file for an image that is shipped without one.

package releasefiles

import (
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/release/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// generatedMarker is a file of each release whose service.yaml was generated.
const generatedMarker = "service.generated"

// HasGeneratedService reports whether a release was shipped without a service's file.
func HasGeneratedService(r model.Release) bool {
	return slices.ContainsFunc(r.Files, func(f model.File) bool { return f.Name == generatedMarker })
}

// completeGenerated adds the port to the generated file, once the image has been read.
func (s *Shipment) completeGenerated(text []byte, from Sources) (err error) {
	if s.Port = from.Port; s.Port == 0 {
		if s.Pulled != "" {
			return shell.Usagef("add --port NUMBER, the port on which the application listens for HTTP",
				"there is no %s, and ship does not read the ports of a registry's image", service.DefaultServiceFile)
		}
		if s.Port, err = onlyPort(from.Image, s.exposed); err != nil {
			return err
		}
	}
	s.remove(service.DefaultServiceFile)
	s.remove(generatedMarker)
	s.Files = append(s.Files, inMemory(service.DefaultServiceFile, fmt.Appendf(text, "port: %d\n", s.Port)),
		inMemory(generatedMarker, []byte("forgeyard ship has generated the service.yaml of this release.\n")))
	s.sort()
	return nil
}

func onlyPort(image string, exposed []int) (int, error) {
	switch len(exposed) {
	case 0:
		return 0, shell.Usagef("add --port NUMBER, the port on which the application listens for HTTP, or add EXPOSE to the Dockerfile",
			"%s exposes no TCP port, and there is no %s; nothing was deployed", image, service.DefaultServiceFile)
	case 1:
		return exposed[0], nil
	}
	return 0, shell.Usagef(fmt.Sprintf("name the one that speaks plain HTTP, for example with --port %d", exposed[0]),
		"%s exposes several ports (%.200s); nothing was deployed", image, strings.ReplaceAll(strings.Trim(fmt.Sprint(exposed), "[]"), " ", ", "))
}
