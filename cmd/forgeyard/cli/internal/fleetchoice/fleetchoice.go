// Package fleetchoice decides which fleet a command acts on. It reads no file and calls no daemon.
//
// A command either calls a fleet's API, or works on its machines from the fleet's folder. The first source that names a fleet wins:
//
//	API     --endpoint, the variables, the daemon on this machine, the remembered fleet
//	folder  --dir, --endpoint, the variables, the working directory, the remembered fleet
//
// A command that changes something also refuses if the user may have meant another fleet. A flag always settles that doubt.
package fleetchoice

import (
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
)

// ErrAmbiguous means that the command cannot tell which fleet the user means.
var ErrAmbiguous = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-CLI-008", Message: "it is unclear which fleet is meant"}

// Source is a place from which a command can learn which fleet to use, such as a flag. Its string value describes it in messages.
type Source string

// These are the places from which a command can learn which fleet to use.
const (
	DirFlag          Source = "--dir"
	EndpointFlag     Source = "--endpoint"
	Variables        Source = "FORGEYARD_ENDPOINTS"
	WorkingDirectory Source = "the working directory"
	ThisMachine      Source = "this machine's daemon"
	Remembered       Source = "the remembered fleet"
)

// Fleet identifies a fleet as selected by one Source, such as a flag or a variable. The zero value means that no fleet is selected.
type Fleet struct {
	Source    Source
	Dir       string   // the absolute path of its folder, if that is known
	Cluster   string   // the cluster's id, if that is known
	Endpoints []string // empty for a folder that cannot be read
	// ByName is true if the CLI has saved this fleet as an API address, and not as a fleet folder. The address may be the console's public domain.
	ByName bool
	// Moved is true if the final backup of a move was taken from the folder. Its endpoints may lead to the new server by now.
	Moved bool
}

// String describes the fleet by its endpoints and its folder.
func (f Fleet) String() string {
	endpoints := strings.Join(f.Endpoints, ", ")
	if endpoints == "" || f.Dir == "" {
		return endpoints + f.Dir
	}
	return fmt.Sprintf("%s (%s)", endpoints, f.Dir)
}

// MovedWarning explains what Moved means for a command.
func (f Fleet) MovedWarning() string {
	return fmt.Sprintf("the fleet of %s has stopped for a move, so only the new server can answer at %s", f.Dir, strings.Join(f.Endpoints, ", "))
}

// Same reports whether f and other are known to be the same fleet. Equal cluster ids do not prove
// that, because a fleet that is restored on other machines keeps its id.
func (f Fleet) Same(other Fleet) bool {
	hosts, otherHosts := f.hosts(), other.hosts()
	switch {
	case f.Dir != "" && f.Dir == other.Dir:
		return true
	case f.Cluster != "" && other.Cluster != "" && f.Cluster != other.Cluster:
		return false
	case hosts == nil || otherHosts == nil:
		return f.Cluster != "" && f.Cluster == other.Cluster
	}
	return slices.ContainsFunc(hosts, func(host string) bool { return slices.Contains(otherHosts, host) })
}

// hosts returns the host names of the endpoints. A Unix socket has none.
func (f Fleet) hosts() (hosts []string) {
	for _, endpoint := range f.Endpoints {
		if !strings.Contains(endpoint, "://") {
			endpoint = "//" + endpoint
		}
		if u, err := url.Parse(endpoint); err == nil && u.Hostname() != "" {
			hosts = append(hosts, strings.ToLower(strings.TrimSuffix(u.Hostname(), ".")))
		}
	}
	return hosts
}

// Sources lists the fleets that a command could act on. Each way of selecting a fleet, such as a flag
// or an environment variable, contributes at most one.
type Sources []Fleet

// of returns the first fleet in s for each Source in `order`, in that order. It skips a Source that names no fleet.
func (s Sources) of(order ...Source) (fleets Sources) {
	for _, source := range order {
		if i := slices.IndexFunc(s, func(f Fleet) bool { return f.Source == source }); i >= 0 {
			fleets = append(fleets, s[i])
		}
	}
	return fleets
}

func (s Sources) first() Fleet {
	if len(s) == 0 {
		return Fleet{}
	}
	return s[0]
}

// Command says whether a CLI command needs a fleet folder, and whether it changes the fleet.
type Command struct {
	NeedsFolder bool
	Changes     bool
}

// Choice is the fleet that Choose selected for a command.
type Choice struct {
	Fleet
	// Overruled is set if environment variables changed which fleet is selected. It is the fleet that
	// would have been used without them. It is never set for read-only commands.
	Overruled Fleet
}

// Choose returns the fleet that a command acts on, or an error that matches ErrAmbiguous.
func Choose(c Command, s Sources) (Choice, error) {
	if c.NeedsFolder {
		folder, err := chooseFolder(c.Changes, s)
		return Choice{Fleet: folder}, err
	}
	return chooseAPI(c.Changes, s)
}

// chooseAPI chooses the fleet for an API command. It ignores a fleet folder in the working directory.
// Otherwise a command meant for a development fleet could reach the installed one.
func chooseAPI(changes bool, s Sources) (Choice, error) {
	choice := Choice{Fleet: s.of(EndpointFlag, Variables, ThisMachine, Remembered).first()}
	if !changes || choice.Source == EndpointFlag || choice.Cluster == "" {
		return choice, nil
	}
	if choice.Moved {
		return Choice{}, ErrAmbiguous.Because("%s; nothing was changed", choice.MovedWarning()).
			Hinted("run the command on the new server, or with its folder. To give up the move:\n  forgeyard fleet backup --resume --dir %s",
				render.Path(choice.Dir))
	}
	for _, other := range s.of(ThisMachine, Remembered, WorkingDirectory) {
		switch {
		case other.Cluster == "" || choice.Same(other):
		case choice.Source != Variables:
			return Choice{}, disagreement(choice.Fleet, other).Hinted("for the first, %s; for the second, %s", howToCall(choice.Fleet), howToCall(other))
		case other.Source != WorkingDirectory:
			// Let the environment variables win, and only record the conflict. They are the only way to point a
			// script at a second fleet, so this cannot be an error.
			choice.Overruled = other
		}
	}
	return choice, nil
}

func chooseFolder(changes bool, s Sources) (Fleet, error) {
	named := s.of(DirFlag, EndpointFlag, Variables, WorkingDirectory, Remembered)
	winner := named.first()
	if winner.Source == EndpointFlag || winner.Source == Variables || winner.ByName {
		// If the fleet folder exists in two copies, prefer the one in the working directory, because the user is editing that one.
		folders := s.of(WorkingDirectory, EndpointFlag, Variables, Remembered)
		i := slices.IndexFunc(folders, func(f Fleet) bool { return f.Dir != "" && winner.Same(f) })
		if i < 0 {
			return Fleet{}, noFolder(winner, s.of(WorkingDirectory, Remembered).first())
		}
		winner.Dir = folders[i].Dir
	}
	if !changes || len(named) < 2 {
		return winner, nil
	}
	next := named[1]
	settledByFlag := winner.Source == EndpointFlag || winner.Source == DirFlag && next.Source != EndpointFlag
	if gone := next.Endpoints == nil && next.Cluster == ""; gone || settledByFlag || winner.Same(next) {
		return winner, nil
	}
	if winner.Source == DirFlag {
		return Fleet{}, disagreement(winner, next).Hinted("give only --dir")
	}
	if next.Dir == "" {
		return Fleet{}, disagreement(winner, next).Hinted("add --dir %s for the first, or name the folder of the second with --dir", render.Path(winner.Dir))
	}
	return Fleet{}, disagreement(winner, next).Hinted("add --dir %s for the first, or --dir %s for the second", render.Path(winner.Dir), render.Path(next.Dir))
}

func disagreement(a, b Fleet) *cluster.Error {
	return ErrAmbiguous.Because("two different fleets are selected, so nothing was changed:\n  %s: %s\n  %s: %s", a.Source, a, b.Source, b)
}

func noFolder(named, other Fleet) error {
	if other.Dir == "" {
		return ErrAmbiguous.Because("this command needs the folder of the fleet %s (selected by %s)", named, named.Source).
			Hinted("name the folder with --dir; if it is lost, add --folder-only to: forgeyard fleet restore RECOVERY-FILE")
	}
	return disagreement(named, other).Hinted("name the folder of the first with --dir, or add --dir %s for the second", render.Path(other.Dir))
}

func howToCall(f Fleet) string {
	if f.Dir == "" {
		return "add --endpoint " + f.Endpoints[0]
	}
	return "load its variables with: . " + render.Path(f.Dir) + "/env"
}
