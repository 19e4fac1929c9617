// This file validates the named processes and the tasks of a service, and decides on which hosts they run.

package model

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/crontab"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// Web is the name of the process that receives the requests.
const Web = "web"

// Process is one of a service's named processes.
type Process struct {
	Run    []string `json:"run,omitempty"` // defaults to the image's command
	Health Health   `json:"health,omitzero"`
	Count  *int     `json:"count,omitempty"` // the number of copies on each of its hosts; defaults to 1
	Hosts  []string `json:"hosts,omitempty"` // labels that a host must have in addition to the environment's
	Port   int      `json:"port,omitempty"`  // the port on which its container listens; defaults to $PORT

	Args     []string `json:"args,omitempty"` // arguments for the image's ENTRYPOINT, instead of Run
	Limits   Limits   `json:"limits,omitzero"`
	Protocol Protocol `json:"protocol,omitempty"` // allowed only for the process named "web", which receives the requests
}

// Copies returns Count, which defaults to 1.
func (p Process) Copies() int { return *cmp.Or(p.Count, new(1)) }

// RunsOn reports whether the process runs on h, which must be a host of the environment.
func (p Process) RunsOn(h Host) bool { return len(p.Hosts) == 0 || h.Carries(p.Hosts) }

// Task is a command that runs on one host, once for each scheduled time or on request.
type Task struct {
	Run     []string `json:"run"`
	Cron    string   `json:"cron,omitempty"` // if empty, the task runs only on request
	Zone    string   `json:"zone,omitempty"` // the time zone of Cron; defaults to UTC
	Timeout Duration `json:"timeout,omitempty"`
	Hosts   []string `json:"hosts,omitempty"` // labels that the task's host must have, in addition to the environment's labels
	Args    []string `json:"args,omitempty"`  // arguments for the image's ENTRYPOINT, instead of Run
}

// RunsOn reports whether the task may run on h, which must be a host of the environment.
func (t Task) RunsOn(h Host) bool { return len(t.Hosts) == 0 || h.Carries(t.Hosts) }

// Next returns the first scheduled time after the given one.
func (t Task) Next(after time.Time) (time.Time, error) {
	return crontab.Schedule{Cron: t.Cron, Zone: t.Zone}.Next(after)
}

// DefaultCommandTimeout is the default timeout of a task and of an `env exec` command.
const DefaultCommandTimeout = time.Hour

// These are the maximum numbers of named entries in a section, and of copies of a process.
const (
	maxNamed  = 32
	maxCopies = 64
)

var processName = lazyregexp.New(`^[a-z][a-z0-9_-]{0,31}$`)

// HasProcess reports whether the service has a process for its hosts to run, as opposed to consisting only of files.
func (s Service) HasProcess() bool { return len(s.Run) > 0 || s.Image != "" || len(s.Processes) > 0 }

// HasWeb reports whether the service has a process that could receive requests.
func (s Service) HasWeb() bool {
	if len(s.Processes) == 0 {
		return s.HasProcess()
	}
	web, named := s.Processes[Web]
	return named && web.Copies() > 0
}

// Narrowed reports whether any process runs on only some of the environment's hosts.
func (s Service) Narrowed() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(s.Processes)), func(p Process) bool { return len(p.Hosts) > 0 })
}

// On returns a copy of the revision for host h, in which every process that does not run on h has a Count of 0. The revision's id is unchanged.
func (r Revision) On(h Host) Revision {
	r.Service.Processes = maps.Clone(r.Service.Processes)
	for name, p := range r.Service.Processes {
		if !p.RunsOn(h) {
			p.Count = new(0)
			r.Service.Processes[name] = p
		}
	}
	return r
}

// WithoutWorkers returns the revision with no copy of any process but the web process.
func (r Revision) WithoutWorkers() Revision {
	r.Service.Processes = maps.Clone(r.Service.Processes)
	for name, p := range r.Service.Processes {
		if name != Web {
			p.Count = new(0)
			r.Service.Processes[name] = p
		}
	}
	return r
}

// ServesPages reports whether the proxy answers HTTP requests for the revision, from a process or from static files.
func (r Revision) ServesPages() bool {
	return (r.Kind() == HTTP || len(r.Service.Static) > 0) && r.Service.Protocol != ProtocolTCP
}

// withProcesses returns s with defaults filled in, and with the environment's process counts and limits applied. It also copies the
// settings of the "web" process into the top-level fields of s, so that they are in the same place as in a single-process service.
func (s Service) withProcesses(settings Settings) Service {
	if len(s.Processes) == 0 {
		s.Limits = settings.Limits[Web].Or(s.Limits)
	}
	s.Processes, s.Tasks = maps.Clone(s.Processes), maps.Clone(s.Tasks)
	counts := settings.Counts(s)
	for name, p := range s.Processes {
		if n, set := counts[name]; set {
			p.Count = &n
		}
		p.Limits = settings.Limits[name].Or(p.Limits)
		p.Health = p.Health.withDefaults()
		if name == Web {
			s.Run, s.Args, s.Health, s.Port, s.Protocol = p.Run, p.Args, p.Health, p.Port, cmp.Or(p.Protocol, s.Protocol)
		}
		s.Processes[name] = p
	}
	for name, t := range s.Tasks {
		t.Timeout = cmp.Or(t.Timeout, Duration(DefaultCommandTimeout))
		s.Tasks[name] = t
	}
	return s
}

func names[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

func checkNames[V any](field string, m map[string]V) error {
	if len(m) > maxNamed {
		return fmt.Errorf("%s: %d entries; the limit is %d", field, len(m), maxNamed)
	}
	for _, name := range names(m) {
		if !processName.MatchString(name) {
			return fmt.Errorf("%s: %.60q is not a valid name; use up to 32 lower-case letters, digits, - and _, like worker", field, name)
		}
	}
	return nil
}

func checkCount(name string, n int) error {
	switch {
	case name == Web && n != 1:
		return errors.New("the process `web` must have a count of 1; for more workers, use the web server's own setting, such as gunicorn --workers")
	case n < 0 || n > maxCopies:
		return fmt.Errorf("%d is not between 0 and %d", n, maxCopies)
	}
	return nil
}

func checkCounts(counts map[string]int) error {
	for _, name := range names(counts) {
		if err := checkCount(name, counts[name]); err != nil {
			return fmt.Errorf("count.%.60s: %w", name, err)
		}
	}
	return checkNames("count", counts)
}

func checkHosts(labels []string) error {
	if err := runs.ValidateLabels(labels); err != nil {
		return fmt.Errorf("hosts: %s", strings.TrimPrefix(err.Error(), "labels: "))
	}
	return nil
}

func (s Service) checkProcesses() error {
	switch err := checkNames("processes", s.Processes); {
	case err != nil || len(s.Processes) == 0:
		return err
	case len(s.Run) > 0:
		return errors.New("run: a service with `processes` cannot have a top-level `run`; move this command to processes.web")
	case s.Health != Health{}:
		return errors.New("health: a service with `processes` cannot have a top-level `health`; move it to processes.web")
	case len(s.Args) > 0:
		return errors.New("args: a service with `processes` cannot have top-level `args`; move them to processes.web")
	case s.Port != 0:
		return errors.New("port: a service with `processes` cannot have a top-level `port`; move it to processes.web")
	}
	for _, name := range names(s.Processes) {
		p := s.Processes[name]
		if err := s.checkProcess(name, p); err != nil {
			return fmt.Errorf("processes.%s.%w", name, err)
		}
		if len(p.Run) == 0 && s.Image == "" {
			return fmt.Errorf("processes.%s: the field `run` is required, because the service has no image", name)
		}
	}
	return nil
}

func (s Service) checkProcess(name string, p Process) error {
	if err := checkCount(name, p.Copies()); err != nil {
		return fmt.Errorf("count: %w", err)
	}
	if err := s.checkHealth(p.Health); err != nil {
		return err
	}
	if err := checkHosts(p.Hosts); err != nil {
		return err
	}
	if err := s.checkPort(p.Port); err != nil {
		return err
	}
	if err := s.checkArgs(p.Run, p.Args); err != nil {
		return err
	}
	return s.checkLimits(p.Limits)
}

func (s Service) checkTasks() error {
	if err := checkNames("tasks", s.Tasks); err != nil {
		return err
	}
	for _, name := range names(s.Tasks) {
		t := s.Tasks[name]
		err := checkHosts(t.Hosts)
		if err == nil {
			err = within("timeout", t.Timeout, 24*time.Hour)
		}
		if err == nil {
			err = s.checkArgs(t.Run, t.Args)
		}
		switch {
		case len(t.Run)+len(t.Args) == 0:
			return fmt.Errorf("tasks.%s: the field `run` is missing", name)
		case err != nil:
		case t.Cron != "":
			_, err = t.Next(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC))
		case t.Zone != "":
			err = errors.New("zone: a time zone needs a cron schedule; add cron, like \"0 3 * * *\"")
		}
		if err != nil {
			return fmt.Errorf("tasks.%s.%w", name, err)
		}
	}
	return nil
}

// checkPlacement checks that the service's named processes are consistent with an environment's settings.
func (s Service) checkPlacement(settings Settings) error {
	if len(s.Processes) > 0 && !s.HasWeb() && len(s.Static) == 0 && settings.Public() {
		return fmt.Errorf("processes: the environment %s takes requests, but the service has no process named web to receive them", settings.Name)
	}
	for _, name := range names(settings.Count) {
		if _, has := s.Processes[name]; !has {
			return fmt.Errorf("processes: %s has a count for %s, but the service has no such process; add the process, or remove the count",
				settings.Name, name)
		}
	}
	return nil
}

func (s Service) eachNamedCommand(check func(field string, argv []string) error) error {
	for _, name := range names(s.Processes) {
		if argv := s.Processes[name].Run; len(argv) > 0 {
			if err := check("processes."+name+".run", argv); err != nil {
				return err
			}
		}
	}
	for _, name := range names(s.Tasks) {
		if argv := s.Tasks[name].Run; len(argv) > 0 {
			if err := check("tasks."+name+".run", argv); err != nil {
				return err
			}
		}
	}
	return nil
}
