// This file explains the failure of a health check that forgeyard ship took from the image.

package servicecmd

import (
	"errors"
	"strings"

	"github.com/spf13/pflag"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
)

const noHealthcheckFlag = "no-healthcheck"

// explainHealthcheck adds advice to the error of a rollout that failed the image's HEALTHCHECK.
func (s *shipper) explainHealthcheck(err error) error {
	fault, ok := errors.AsType[*access.Fault](err)
	// A rollout's reason has no code, but every keeper names the field of service.yaml whose check has failed.
	if !ok || !s.usesHealthcheck || !strings.Contains(fault.Message, "health.command") {
		return err
	}
	return fault.Hinted("%s\nThe check is the image's HEALTHCHECK, which may come from its base image. To ship without it:\n  %s",
		fault.Hint, s.withoutHealthcheck())
}

// withoutHealthcheck returns the current command line with --no-healthcheck.
func (s *shipper) withoutHealthcheck() string {
	words := []string{"forgeyard ship", s.environment}
	s.flags.Visit(func(f *pflag.Flag) {
		switch list, isList := f.Value.(pflag.SliceValue); {
		case isList:
			for _, value := range list.GetSlice() {
				words = append(words, "--"+f.Name, render.Path(value))
			}
		case f.Name == "version": // The failed release has taken that version.
			words = append(words, "--version", s.givenVersion+"-2")
		case f.Name == "drop-volume": // The flag does not keep its value.
			words = append(words, "--drop-volume", render.Path(strings.Join(*s.dropVolumes, ",")))
		case f.NoOptDefVal == "":
			words = append(words, "--"+f.Name, s.flagValue(f.Name))
		case f.Value.String() == f.NoOptDefVal:
			words = append(words, "--"+f.Name)
		}
	})
	for _, file := range s.flags.Args()[1:] {
		words = append(words, "--file", render.Path(file))
	}
	return strings.Join(append(words, "--"+noHealthcheckFlag), " ")
}
