// This file adds the port and the health check to a service's file, from the live release or from the image.

package releasefiles

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/release/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// HasGeneratedService reports whether a release was shipped without a service.yaml, so that one was generated.
func HasGeneratedService(r model.Release) bool {
	return slices.ContainsFunc(r.Files, func(f model.File) bool { return f.Name == service.GeneratedMarker })
}

func (s *Shipment) markGenerated() {
	s.remove(service.GeneratedMarker)
	s.Files = append(s.Files, inMemory(service.GeneratedMarker, []byte("forgeyard ship has generated the service.yaml of this release.\n")))
	s.sort()
}

func (s *Shipment) note(format string, args ...any) {
	s.Notes = append(s.Notes, fmt.Sprintf(format, args...))
}

// complete returns the service file with its omitted port and health check filled in. The image must have been read already.
func (s *Shipment) complete(text []byte, described service.Service, from Sources, settings service.Settings) (_ []byte, err error) {
	web, place := service.Process{Port: described.Port, Health: described.Health}, []string(nil)
	if len(described.Processes) > 0 {
		if !described.HasWeb() {
			return text, nil
		}
		web, place = described.Processes[service.Web], []string{"processes", service.Web}
	}
	web.Protocol = cmp.Or(web.Protocol, described.Protocol)
	live := cmp.Or(s.To.Plan.Live, &model.LiveService{})
	var added service.Process
	// If the live service listens on $PORT, do not switch to the port in the image's EXPOSE. That port may
	// be inherited from a base image, and the service may be unable to open it.
	onAssignedPort := live.Image != "" && live.Port == 0
	if web.Port == 0 && (from.Generate || settings.Public() && !onAssignedPort) {
		if added.Port, err = s.choosePort(from, live.Port, web.Protocol); err != nil {
			return nil, err
		}
	}
	// When a user's first service.yaml replaces a generated one, keep the generated file's health check.
	omitted := web.Health.HTTP == "" && web.Health.Command == nil && web.Health.FrontPage == nil
	if from.Generate || omitted && (live.Health.Command != nil || live.Health.ChecksFrontPage()) {
		offered := s.healthcheck.health()
		if from.Keep != nil || s.Pulled != "" {
			offered = service.Health{Command: live.Health.Command, Timeout: live.Health.Timeout}
			if live.Health.Within > service.Duration(service.DefaultWithin) {
				offered.Within = live.Health.Within
			}
		}
		if from.NoHealthcheck || described.Init != nil && !*described.Init {
			offered.Command = nil
		}
		added.Health = s.chooseHealth(offered, web.Protocol != service.ProtocolTCP && (len(settings.Domains) > 0 || live.Health.ChecksFrontPage()))
	}
	if added.Port == 0 && added.Health == (service.Health{}) {
		return text, nil
	}
	return withDefaults(text, place, added)
}

// chooseHealth chooses the service's health check. It prefers the image's HEALTHCHECK command to an HTTP request for the front page.
func (s *Shipment) chooseHealth(offered service.Health, hasPages bool) service.Health {
	switch {
	case offered.Command == nil && !hasPages:
	case offered.Command != nil:
		s.note("it is healthy once its HEALTHCHECK succeeds (health.command): %.200s", strings.Join(*offered.Command, " "))
		s.UsesHealthcheck = true
		return offered
	default:
		s.note("it is healthy once / answers with a status below 500 (health.front_page)")
		return service.Health{FrontPage: new(true)}
	}
	return service.Health{}
}

// choosePort returns the port on which the service listens, or 0 if a user-written service file must use $PORT.
func (s *Shipment) choosePort(from Sources, live int, protocol service.Protocol) (int, error) {
	const addPort = "add --port NUMBER, the port on which the application listens for HTTP"
	candidates := s.exposed
	if len(candidates) > 1 && protocol != service.ProtocolTCP {
		candidates = slices.DeleteFunc(slices.Clone(candidates), isForOtherProtocol)
	}
	switch {
	case from.Port != 0:
		s.note("it gets requests on its port %d", from.Port)
		return from.Port, nil
	case live != 0:
		s.note("it gets requests on its port %d, as the live version does", live)
		if len(candidates) > 0 && !slices.Contains(s.exposed, live) {
			s.note("the image exposes %s instead; to change the port, set it in service.yaml, or without that file with --port", listPorts(candidates))
		}
		return live, nil
	case len(candidates) == 1:
		s.note("it gets requests on its port %d, which the image exposes", candidates[0])
		return candidates[0], nil
	case !from.Generate:
		return 0, nil
	case s.Pulled != "":
		return 0, shell.Usagef(addPort+", or --pull", "there is no %s, and ship does not read the ports of a registry's image", service.DefaultServiceFile)
	case len(candidates) == 0:
		return 0, shell.Usagef(addPort+", or add EXPOSE to the Dockerfile",
			"%s exposes no TCP port for HTTP, and there is no %s; nothing was deployed", from.Image, service.DefaultServiceFile)
	}
	return 0, shell.Usagef(fmt.Sprintf("name the one that speaks plain HTTP, for example with --port %d", candidates[0]),
		"%s exposes several ports (%s); nothing was deployed", from.Image, listPorts(s.exposed))
}

// isForOtherProtocol reports whether a port is commonly used for SSH, mail, DNS, TLS or a database.
func isForOtherProtocol(port int) bool {
	return slices.Contains([]int{22, 2222, 25, 110, 143, 465, 587, 993, 995, 1025, 53, 443, 8443, 9443, 3306, 5432, 6379, 11211, 27017}, port)
}

func listPorts(ports []int) string {
	return fmt.Sprintf("%.200s", strings.ReplaceAll(strings.Trim(fmt.Sprint(ports), "[]"), " ", ", "))
}

// healthcheck has the fields that Docker adds to an image's configuration for HEALTHCHECK and SHELL.
type healthcheck struct {
	Shell       []string
	Healthcheck struct {
		Test                           []string
		Interval, Timeout, StartPeriod time.Duration
		Retries                        int
	}
}

func readHealthcheck(config File) (healthcheck, error) {
	var image struct{ Config healthcheck }
	text, err := config.read()
	if err == nil {
		err = json.Unmarshal(text, &image)
	}
	return image.Config, err
}

// health converts the image's HEALTHCHECK to a service.Health, or returns the zero value if there is
// none. A duration from the image is used only if it is longer than Forgeyard's default.
func (c healthcheck) health() (h service.Health) {
	check := c.Healthcheck
	switch {
	case len(check.Test) < 2: // There is no command to run, as with HEALTHCHECK NONE.
		return h
	case check.Test[0] != "CMD-SHELL":
		h.Command = new(check.Test[1:])
	case len(c.Shell) > 0:
		h.Command = new(slices.Concat(c.Shell, []string{strings.Join(check.Test[1:], " ")}))
	default:
		h.Command = &[]string{"/bin/sh", "-c", strings.Join(check.Test[1:], " ")}
	}
	if within := c.startTime(); within > service.DefaultWithin {
		h.Within = service.Duration(within)
	}
	if check.Timeout > dockerTimeout {
		h.Timeout = service.Duration(min(check.Timeout, time.Hour))
	}
	return h
}

// These are Docker's defaults for a HEALTHCHECK.
const dockerInterval, dockerTimeout, dockerRetries = 30 * time.Second, 30 * time.Second, 3

// startTime returns how long a container may take to pass its HEALTHCHECK, up to the limit of health.within. Docker gives up
// when all retries after the start period have failed, and each may take its interval and its timeout.
func (c healthcheck) startTime() time.Duration {
	const limit, maxRetries = time.Hour, 1 << 20 // The product of these cannot overflow.
	bounded := func(d, otherwise time.Duration) time.Duration { return cmp.Or(min(max(d, 0), limit), otherwise) }
	check := c.Healthcheck
	start, timeout := bounded(check.StartPeriod, 0), bounded(check.Timeout, dockerTimeout)
	retries := cmp.Or(min(max(check.Retries, 0), maxRetries), dockerRetries)
	retrying := time.Duration(retries) * (bounded(check.Interval, dockerInterval) + timeout)
	if start > 0 { // A run that begins within the start period does not count either.
		retrying += timeout
	}
	return min(start+max(retrying, service.DefaultWithin), limit)
}
