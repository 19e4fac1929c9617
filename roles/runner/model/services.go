// This file defines a job's services, which are containers, such as a database, that run beside its steps.

package model

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// MaxServices limits the services of one job.
const MaxServices = 8

// Service is a container that is started before a job's steps, and removed after them.
type Service struct {
	Image string            `json:"image"`
	Port  int               `json:"port"`           // the job's steps start once the container listens on this TCP port
	Env   map[string]string `json:"env,omitempty"`  // added to the image's variables
	Argv  []string          `json:"argv,omitempty"` // replaces the image's CMD, but not its ENTRYPOINT
}

// ServiceVariables returns the names of the variables that tell a job where a service is: DB_HOST and DB_PORT for "db".
func ServiceVariables(service string) (host, port string) {
	prefix := strings.ToUpper(strings.ReplaceAll(service, "-", "_"))
	return prefix + "_HOST", prefix + "_PORT"
}

var serviceName = lazyregexp.New(`^[a-z][a-z0-9_-]{0,31}$`)

func (j JobSpec) validateServices() error {
	if len(j.Services) > MaxServices {
		return fmt.Errorf("services: %d entries; the limit is %d", len(j.Services), MaxServices)
	}
	ports, variables := map[int]string{}, map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(j.Services)) {
		s := j.Services[name]
		host, port := ServiceVariables(name)
		_, setsHost := j.Env[host]
		_, setsPort := j.Env[port]
		switch {
		case !serviceName.MatchString(name):
			return fmt.Errorf("services: the name %.40q must be 1 to 32 lower-case letters, digits, _ and -, beginning with a letter", name)
		case !ValidImage(s.Image):
			return fmt.Errorf("services.%s.image: %.140q is not a valid image reference; write it like postgres:17", name, s.Image)
		case s.Port < 1 || s.Port > 65535:
			return fmt.Errorf("services.%s.port: give the TCP port on which the service listens, such as 5432", name)
		case ports[s.Port] != "":
			return fmt.Errorf("services.%s.port: the service %s also uses port %d, and the services of a job share their ports; "+
				"change one port through that service's env or argv",
				name, ports[s.Port], s.Port)
		case variables[host] != "":
			return fmt.Errorf("services.%s: this service would set the variable %s, which %s also sets; rename one of them", name, host, variables[host])
		case setsHost || setsPort || slices.Contains(j.Secrets, host) || slices.Contains(j.Secrets, port):
			return fmt.Errorf("services.%s: the variables %s and %s are set automatically for this service, so the job must not set them", name, host, port)
		}
		ports[s.Port], variables[host] = name, name
		var pairs []string
		for variable, value := range s.Env {
			if !ValidSecretName(variable) || strings.ContainsAny(value, "\r\n") {
				return fmt.Errorf("services.%s.env: %.40q must be a name such as POSTGRES_DB, with a value of one line", name, variable)
			}
			pairs = append(pairs, variable+"="+value)
		}
		if err := texts("services."+name+".env", pairs, MaxVariables, MaxVariableBytes); err != nil {
			return err
		}
		if err := texts("services."+name+".argv", s.Argv, MaxVariables, MaxVariableBytes); err != nil {
			return err
		}
	}
	return nil
}
