// This file stops `forgeyard ship` from deploying an outdated image by accident. That could happen
// when the command line names no image and the service file names an old one.

package servicecmd

import (
	"fmt"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/releasefiles"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	release "github.com/forgeyard/forgeyard/roles/release/model"
)

var errOldImage = &access.Fault{Code: "FY-REL-017", Message: "the image named in service.yaml is older than the live one"}

// checkImplied refuses the image named in service.yaml if it is older than the image that is live, or was taken back. The
// error suggests commands that the user may have meant.
func (s *shipper) checkImplied(image *releasefiles.ImpliedImage, plan release.ShipmentPlan, from releasefiles.Sources) error {
	if image == nil || s.noDeploy {
		return nil
	}
	var fault string
	switch live, withdrawn := image.ReplacedBy(plan.Images), image.WithdrawnAs(plan); {
	case live != "":
		fault = "is older than the image of version " + live
	case withdrawn != "":
		fault = "was taken back as version " + withdrawn
	default:
		return nil
	}
	ship := s.commandLine(from)
	forward := "to ship a newer image: " + ship + " --image IMAGE"
	if s.fromFile != nil {
		forward = fmt.Sprintf("to apply only the settings: forgeyard env set %s --keep-protections && forgeyard env deploy %s --wait-for-watch",
			s.flagValue("settings"), s.environment)
	}
	if from.From == "" {
		forward += "\n  to ship service.yaml with the live image: " + ship + " --keep-image"
	}
	back := ship + " --image " + render.Path(image.Source)
	if from.Pull {
		back += " --pull"
	}
	if image.Pulled && from.From == "" { // Add --from to the suggested command, because --image alone would treat a short name as a local image.
		back += " --from " + string(releasefiles.Registry)
	}
	return errOldImage.Because("the service's file names %s, which %s in %s; nothing was changed\n"+
		"  %s\n  to go back to the old image: %s", image.Source, fault, s.environment, forward, back).Hinted("run one of the commands above")
}

// commandLine rebuilds the current command line for a hint, with only the flags that decide what is shipped.
func (s *shipper) commandLine(from releasefiles.Sources) string {
	words := []string{"forgeyard ship", s.environment}
	for _, name := range []string{"service", "settings", "from", "version", "commit", "absent"} {
		if s.flags.Changed(name) {
			words = append(words, "--"+name, s.flagValue(name))
		}
	}
	if from.NoHealthcheck {
		words = append(words, "--"+noHealthcheckFlag)
	}
	for _, file := range from.Files {
		words = append(words, "--file", render.Path(file))
	}
	return strings.Join(words, " ")
}

// flagValue returns a flag's value, quoted as a single shell word.
func (s *shipper) flagValue(name string) string {
	value := s.flags.Lookup(name).Value.String()
	if value == "-" { // "-" means standard input.
		return value
	}
	return render.Path(value)
}
