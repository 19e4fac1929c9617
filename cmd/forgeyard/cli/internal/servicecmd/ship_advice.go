// This file words the errors of forgeyard ship whose advice depends on the command line.

package servicecmd

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/pflag"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/releasefiles"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/ship"
)

var errOldImage = &access.Fault{
	Code: "FY-REL-017", Message: "the image named in service.yaml is older than the live one",
}

// explain returns the error to show for what package ship has returned. It returns nil for nil.
func (s *shipFlags) explain(err error, result ship.Result) error {
	if unusable, ok := errors.AsType[*ship.UnusableError](err); ok {
		return s.explainUnusable(unusable)
	}
	if outdated, ok := errors.AsType[*ship.OutdatedImageError](err); ok {
		return s.explainOutdatedImage(outdated)
	}
	if fault, ok := errors.AsType[*access.Fault](err); ok && result.FailedImageHealthcheck() {
		return fault.Hinted("%s\nThe check is the image's HEALTHCHECK, which may come from its base image. "+
			"To ship without it:\n  %s", fault.Hint, s.withoutHealthcheck())
	}
	return err
}

func (s *shipFlags) explainUnusable(err *ship.UnusableError) error {
	switch err.Option {
	case ship.OptionAbsent:
		return shell.Usagef("set rollout.absent in the environment's file",
			"--absent has no effect, because %s follows a channel", s.Environment)
	case ship.OptionDropVolumes:
		return shell.Usagef("ship without the flag, and then give it to forgeyard env deploy",
			"--drop-volume has no effect with --no-deploy, or on an environment that follows a channel")
	case ship.OptionPort:
		return shell.Usagef("set port in service.yaml instead",
			"--port is only for an --image that has always been shipped without a service.yaml")
	}
	return err
}

// explainOutdatedImage lists the commands that the user may have meant.
func (s *shipFlags) explainOutdatedImage(err *ship.OutdatedImageError) error {
	again, from := s.commandLine(), s.Sources
	forward := "to ship a newer image: " + again + " --image IMAGE"
	if s.Settings != nil {
		forward = fmt.Sprintf("to apply only the settings: "+
			"forgeyard env set %s && forgeyard env deploy %s --wait-for-watch",
			s.flagValue("settings"), s.Environment)
	}
	if from.From == "" {
		forward += "\n  to ship service.yaml with the live image: " + again + " --keep-image"
	}
	back := again + " --image " + render.Path(err.Image.Source)
	if from.Pull {
		back += " --pull"
	}
	if err.Image.Pulled && from.From == "" { // Without --from, a short name would mean a local image.
		back += " --from " + string(releasefiles.Registry)
	}
	return errOldImage.
		Because("the service's file names %s, which %s in %s; nothing was changed\n"+
			"  %s\n  to go back to the old image: %s", err.Image.Source, err.Fault, s.Environment, forward, back).
		Hinted("run one of the commands above")
}

// commandLine rebuilds the current command line for a hint, with only the flags that decide what is shipped.
func (s *shipFlags) commandLine() string {
	words := []string{"forgeyard ship", s.Environment}
	for _, name := range []string{"service", "settings", "from", "version", "commit", "absent"} {
		if s.set.Changed(name) {
			words = append(words, "--"+name, s.flagValue(name))
		}
	}
	if s.Sources.NoHealthcheck {
		words = append(words, "--"+noHealthcheckFlag)
	}
	for _, file := range s.Sources.Files {
		words = append(words, "--file", render.Path(file))
	}
	return strings.Join(words, " ")
}

// flagValue returns a flag's value, quoted as a single shell word.
func (s *shipFlags) flagValue(name string) string {
	value := s.set.Lookup(name).Value.String()
	if value == "-" { // "-" means standard input.
		return value
	}
	return render.Path(value)
}

// withoutHealthcheck returns the current command line with --no-healthcheck.
func (s *shipFlags) withoutHealthcheck() string {
	words := []string{"forgeyard ship", s.Environment}
	s.set.Visit(func(f *pflag.Flag) {
		switch list, isList := f.Value.(pflag.SliceValue); {
		case isList:
			for _, value := range list.GetSlice() {
				words = append(words, "--"+f.Name, render.Path(value))
			}
		case f.Name == "version": // The failed release has taken that version.
			words = append(words, "--version", s.Version+"-2")
		case f.Name == "drop-volume": // The flag does not keep its value.
			words = append(words, "--drop-volume", render.Path(strings.Join(*s.DropVolumes, ",")))
		case f.NoOptDefVal == "":
			words = append(words, "--"+f.Name, s.flagValue(f.Name))
		case f.Value.String() == f.NoOptDefVal:
			words = append(words, "--"+f.Name)
		}
	})
	for _, file := range s.set.Args()[1:] {
		words = append(words, "--file", render.Path(file))
	}
	return strings.Join(append(words, "--"+noHealthcheckFlag), " ")
}
