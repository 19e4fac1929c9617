// Command e2etests prints the arguments of go test for one half of make e2e or for make costly, one on each line.
//
//	e2etests [-rest | -costly] [-whole REGEXP] DIRECTORY...
//
// By default it selects the tests in files with the build tag e2e. With -rest it selects the other tests that make race skips or
// runs only a sample of, and with -costly only those that it skips.
// Directories without a selected test are left out, so that their test binaries are not linked.
package main

import (
	"flag"
	"fmt"
	"log"
	"regexp"
	"slices"
	"strings"
)

func main() {
	log.SetFlags(0)
	rest := flag.Bool("rest", false, "select the tests without the tag e2e that make race does not run completely")
	costly := flag.Bool("costly", false, "select the tests without the tag e2e that make race skips")
	whole := flag.String("whole", "^$", "a `regexp` for the directories that make race skips")
	flag.Parse()
	skippedByRace, err := regexp.Compile(*whole)
	if err != nil {
		log.Fatal(err)
	}
	var names, dirs []string
	for _, dir := range flag.Args() {
		s, err := readSuite(dir)
		if err != nil {
			log.Fatal(err)
		}
		selected := s.tagged
		switch {
		case *rest:
			selected = s.marked(anyMark, s.extended || skippedByRace.MatchString(dir))
		case *costly:
			selected = s.marked(costlyMark, skippedByRace.MatchString(dir))
		}
		if len(selected) > 0 {
			names, dirs = append(names, selected...), append(dirs, dir)
		}
	}
	if len(names) == 0 {
		log.Fatal("no test is selected")
	}
	slices.Sort(names)
	fmt.Printf("-run=^(%s)$\n%s\n", strings.Join(slices.Compact(names), "|"), strings.Join(dirs, "\n"))
}
