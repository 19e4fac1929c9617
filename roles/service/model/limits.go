// This file defines the limits on a container's memory and processor time.

package model

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// Limits restricts the resources of one container. An empty field means no limit.
type Limits struct {
	Memory Memory `json:"memory,omitempty"`
	CPUs   CPUs   `json:"cpus,omitempty"`
}

// Or returns l with its empty fields taken from defaults.
func (l Limits) Or(defaults Limits) Limits {
	return Limits{Memory: cmp.Or(l.Memory, defaults.Memory), CPUs: cmp.Or(l.CPUs, defaults.CPUs)}
}

// Memory is a size such as "512MiB", "1.5GB" or, as Docker writes it, "512m".
type Memory string

var memoryPattern = regexp.MustCompile(`^([0-9]{1,6}(?:\.[0-9]{1,3})?) ?([mgt])(i?b?)$`)

// Bytes returns the size in bytes, or 0 if it is empty or malformed.
func (m Memory) Bytes() int64 {
	parts := memoryPattern.FindStringSubmatch(strings.ToLower(string(m)))
	if parts == nil {
		return 0
	}
	size, _ := strconv.ParseFloat(parts[1], 64) // The pattern matches only valid numbers.
	unit := 1024.0
	if parts[3] == "b" {
		unit = 1000
	}
	for range strings.Index("kmgt", parts[2]) + 1 {
		size *= unit
	}
	return int64(size)
}

// CPUs is a number of processors, such as "0.5".
type CPUs string

// Count returns c as a number of CPUs. It returns 0 if c is empty, malformed or out of range.
func (c CPUs) Count() float64 {
	if n, err := strconv.ParseFloat(string(c), 64); err == nil && n >= 0.01 && n <= 4096 {
		return n
	}
	return 0
}

// minMemory is the lowest memory limit. It leaves room for the container's first process, which is the forgeyard
// binary.
const minMemory = 32 << 20

func (l Limits) check() error {
	switch {
	case l.Memory != "" && l.Memory.Bytes() == 0:
		return fmt.Errorf("memory: %.40q is not a size; write it like 512MiB or 2GiB", string(l.Memory))
	case l.Memory != "" && l.Memory.Bytes() < minMemory:
		return fmt.Errorf("memory: %s is less than 32MiB, which a container needs to start", l.Memory)
	case l.CPUs != "" && l.CPUs.Count() == 0:
		return fmt.Errorf("cpus: %.40q is not a number of processors; write it like 2 or 0.5", string(l.CPUs))
	}
	return nil
}

func (s Service) checkLimits(l Limits) error {
	if l != (Limits{}) && s.Image == "" {
		return errors.New("limits: this field applies only to containers, and the service has no image")
	} else if err := l.check(); err != nil {
		return fmt.Errorf("limits.%w", err)
	}
	return nil
}

// AllLimits shows which kinds of limit the service uses. A field of the result is set if any of its containers has that
// kind of limit.
func (s Service) AllLimits() Limits {
	all := s.Limits
	for _, name := range names(s.Processes) {
		all = all.Or(s.Processes[name].Limits)
	}
	return all
}

// checkOverrides checks an environment's limits, which are listed by process.
func checkOverrides(limits map[string]Limits) error {
	for _, name := range names(limits) {
		if err := limits[name].check(); err != nil {
			return fmt.Errorf("limits.%.60s.%w", name, err)
		}
	}
	return checkNames("limits", limits)
}

// checkOverridesFit checks that the memory and CPU limits in an environment's settings can be applied to the service.
func (s Service) checkOverridesFit(settings Settings) error {
	for _, name := range names(settings.Limits) {
		switch _, has := s.Processes[name]; {
		case s.Image == "":
			return fmt.Errorf("image: %s has limits, which apply only to containers; add an image, or remove the limits", settings.Name)
		case !has && (len(s.Processes) > 0 || name != Web):
			return fmt.Errorf("processes: %s has limits for %s, but the service has no such process; a service without `processes` has only the process `web`",
				settings.Name, name)
		}
	}
	return nil
}
