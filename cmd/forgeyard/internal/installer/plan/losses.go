// Which volumes a restored fleet lacks, and how they come back.

package plan

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// Hosts is what a restore has found on the hosts of services, by their names in the fleet.
type Hosts struct {
	Volumes    map[string][]string // the environments of which each host that has answered had files
	Successors map[string]string   // Successors maps each replaced host to its successor, or to "" if it has left.
	Empty      []string            // Empty lists the hosts on which nothing was installed.
}

func (h Hosts) hasFiles(host, environment string) bool {
	return slices.Contains(h.Volumes[host], environment)
}

// Losses returns the commands that start the environments of lost homes again, in order, and notes on the data that stays
// lost. No command overwrites files that a host has.
func Losses(environments []service.Environment, hosts Hosts) (commands, notes []string) {
	commands = []string{}
	for _, e := range usedFirst(environments) {
		var command, note string
		switch {
		case e.Data == nil:
		case e.Data.Home != "":
			command, note = hosts.lossOfHome(e)
		case len(e.Data.Volumes) > 0:
			note = hosts.lossWithoutHome(e)
		}
		if command != "" {
			commands = append(commands, command)
		}
		if note != "" {
			notes = append(notes, note)
		}
	}
	return commands, notes
}

func (h Hosts) lossOfHome(e service.Environment) (command, note string) {
	home, restore := e.Data.Home, "forgeyard env restore "+e.Name
	var status service.HostStatus
	if i := slices.IndexFunc(e.Hosts, func(s service.HostStatus) bool { return s.Name == home }); i >= 0 {
		status = e.Hosts[i]
	}
	successor, replaced := h.Successors[home]
	_, answered := h.Volumes[home]
	lost := (replaced || answered) && !h.hasFiles(home, e.Name)
	switch {
	case !lost && !status.Present:
		return "", fmt.Sprintf("the home of %s, %s, is absent; if it is lost: %s --to HOST", e.Name, home, restore)
	case !lost && status.Problem != "":
		return "", fmt.Sprintf("the home of %s reports a problem; see: forgeyard env status %[1]s", e.Name)
	case !lost:
		return "", ""
	case h.hasFiles(successor, e.Name):
		return "", fmt.Sprintf("%s has files of %s; if they are the newest, run: forgeyard env home %[2]s %[1]s; otherwise: %[3]s --to %[1]s",
			successor, e.Name, restore)
	case e.Settings.Backup == nil:
		host := home
		if replaced {
			host = cmp.Or(successor, "HOST")
		}
		return fmt.Sprintf("forgeyard env home %s %s", e.Name, host),
			e.Name + " had no backup, so its volumes are lost; forgeyard env home starts it on empty ones"
	case replaced:
		return restore + " --to " + cmp.Or(successor, "HOST"), ""
	}
	return restore, ""
}

func (h Hosts) lossWithoutHome(e service.Environment) string {
	var emptied []string
	for _, s := range e.Hosts {
		if slices.Contains(h.Empty, s.Name) && !h.hasFiles(s.Name, e.Name) {
			emptied = append(emptied, s.Name)
		}
	}
	switch volumes := strings.Join(e.Data.Volumes, ", "); {
	case len(emptied) > 0:
		return fmt.Sprintf("%s had no backup, and starts on empty volumes (%s) on %s", e.Name, volumes, strings.Join(emptied, ", "))
	case len(e.Hosts) == 0 && len(h.Successors) > 0:
		return fmt.Sprintf("%s had no backup, and no host with its volumes (%s) is left", e.Name, volumes)
	}
	return ""
}

// usedFirst puts each environment after those that it uses, such as its database.
func usedFirst(environments []service.Environment) (ordered []service.Environment) {
	waiting := map[string]service.Environment{}
	for _, e := range environments {
		waiting[e.Name] = e
	}
	var add func(names []string)
	add = func(names []string) {
		for _, name := range names {
			if e, found := waiting[name]; found {
				delete(waiting, name)
				add(slices.Sorted(maps.Values(e.Settings.Uses)))
				ordered = append(ordered, e)
			}
		}
	}
	add(slices.Sorted(maps.Keys(waiting)))
	return ordered
}
