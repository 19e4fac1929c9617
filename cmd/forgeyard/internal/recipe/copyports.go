// This file gives a staging copy another port if an environment of the fleet has its own. The recipe cannot know those.

package recipe

import (
	"maps"
	"net"
	"regexp"
	"slices"
	"strconv"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// freePorts returns a new listen address for each copy whose port another environment has. A copy that has run on its
// port keeps it. Labels are ignored, because any host may get them later.
func (c copyFiles) freePorts(fleet []model.Environment) map[string]string {
	copies, _ := c.names()
	taken, runsOn := map[int]bool{}, map[string]int{}
	for _, e := range fleet {
		if !slices.Contains(copies, e.Name) {
			taken[portOf(e.Settings.Listen)] = true
		} else if e.Live != nil {
			runsOn[e.Name] = portOf(e.Settings.Listen)
		}
	}
	avoided := maps.Clone(taken)
	for _, file := range c {
		avoided[portOf(file.Listen)] = true
	}
	moved := map[string]string{}
	for _, file := range c {
		port := portOf(file.Listen)
		if port == 0 || !taken[port] || runsOn[file.Name] == port {
			continue
		}
		for avoided[port] {
			port++
		}
		if earlier := runsOn[file.Name]; earlier != 0 && !avoided[earlier] { // as with a fresh checkout of the files
			port = earlier
		}
		avoided[port] = true
		host, _, _ := net.SplitHostPort(file.Listen) // The file was validated.
		moved[file.Name] = net.JoinHostPort(host, strconv.Itoa(port))
	}
	return moved
}

var listenLine = regexp.MustCompile(`(?m)^listen: *[^\s#]+`)

// setListen reports whether it has changed the address in the file.
func (e EnvironmentFile) setListen(listen string) bool {
	want := e.Settings
	want.Listen = listen
	return e.rewrite(want, func(text string) string {
		return listenLine.ReplaceAllLiteralString(text, "listen: "+strconv.Quote(listen))
	})
}
