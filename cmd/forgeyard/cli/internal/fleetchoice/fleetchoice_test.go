// This file tests, with a table, which fleet a command acts on.

package fleetchoice

import (
	"cmp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var fleets = map[string]Fleet{
	"A":        {Dir: "/A", Cluster: "a", Endpoints: []string{"https://a1:7480", "https://a2:7480"}},
	"B":        {Dir: "/B", Cluster: "b", Endpoints: []string{"https://b:7480"}},
	"copy":     {Dir: "/copy", Cluster: "a", Endpoints: []string{"https://a1:7480"}},
	"restored": {Dir: "/restored", Cluster: "a", Endpoints: []string{"https://new:7480"}},
	"namesake": {Dir: "/namesake", Cluster: "c", Endpoints: []string{"https://a1:7480"}},
	"gone":     {Dir: "/gone"},
	"urlA":     {Endpoints: []string{"https://A2./"}},
	"urlB":     {Endpoints: []string{"b:7480"}},
	"nameA":    {Cluster: "a", Endpoints: []string{"https://console"}, ByName: true},
	"hostA":    {Cluster: "a", Endpoints: []string{"https://a1"}, ByName: true},
	"socketA":  {Cluster: "a", Endpoints: []string{"unix:///admin.sock"}},
}

// table lists which fleet a command chooses. The columns on the left are the ways to specify a fleet. Those on the right
// give the choice for four kinds of command: "read" reads the API, "change" writes through the API, "plan" reads using
// the fleet folder, and "apply" changes the machines. A "!" means that the command prints a note about another fleet.
const table = `
--dir --endpoint variables directory machine remembered | read     change   plan     apply
-     -          -         -         -       -          | -        -        -        -
-     -          -         -         -       A          | A        A        A        A
-     -          -         A         -       -          | -        -        A        A
-     -          -         A         -       A          | A        A        A        A
-     -          -         copy      -       A          | A        A        copy     copy
-     -          -         B         -       A          | A        refused  B        refused
-     -          -         restored  -       A          | A        refused  restored refused
-     -          -         namesake  -       A          | A        refused  namesake refused
-     -          -         A         -       gone       | gone     gone     A        A
-     -          -         -         -       nameA      | nameA    nameA    refused  refused
-     -          -         A         -       hostA      | hostA    hostA    A        A
-     -          -         restored  -       nameA      | nameA    refused  restored refused
-     -          -         B         -       nameA      | nameA    refused  B        refused
-     -          B         -         -       nameA      | B        B!       B        refused
B     -          -         -         -       nameA      | nameA    nameA    B        B
-     -          -         -         socketA -          | socketA  socketA  -        -
-     -          -         A         socketA A          | socketA  socketA  A        A
-     -          -         B         socketA -          | socketA  refused  B        B
-     -          -         -         socketA B          | socketA  refused  B        B
-     -          A         -         -       -          | A        A        A        A
-     -          A         -         -       A          | A        A        A        A
-     -          A         A         -       -          | A        A        A        A
-     -          A         copy      socketA A          | A        A        copy     copy
-     -          B         -         -       A          | B        B!       B        refused
-     -          B         A         -       -          | B        B        B        refused
-     -          B         A         -       B          | B        B        B        refused
-     -          B         A         socketA A          | B        B!       B        refused
-     -          B         B         -       A          | B        B!       B        B
-     -          restored  A         -       -          | restored restored restored refused
-     -          urlA      -         -       -          | urlA     urlA     refused  refused
-     -          urlA      -         -       A          | urlA     urlA     A        A
-     -          urlB      -         -       A          | urlB     urlB     refused  refused
-     -          urlB      A         -       -          | urlB     urlB     refused  refused
-     -          urlB      A         -       B          | urlB     urlB     B        refused
-     -          socketA   A         socketA -          | socketA  socketA  A        A
-     urlB       -         -         -       -          | urlB     urlB     refused  refused
-     urlB       A         A         socketA A          | urlB     urlB     refused  refused
-     urlB       B         A         -       A          | urlB     urlB     B        B
-     urlB       A         B         -       A          | urlB     urlB     B        B
-     urlB       A         A         -       B          | urlB     urlB     B        B
B     -          -         -         -       -          | -        -        B        B
B     -          -         A         -       A          | A        A        B        B
B     -          A         A         socketA A          | A        A        B        B
gone  -          A         A         -       A          | A        A        gone     gone
B     urlB       A         A         -       A          | urlB     urlB     B        B
B     urlA       -         -         -       -          | urlA     urlA     B        refused`

func sourcesOf(names []string) (s Sources) {
	for i, source := range []Source{DirFlag, EndpointFlag, Variables, WorkingDirectory, ThisMachine, Remembered} {
		if f, named := fleets[names[i]]; named {
			f.Source = source
			s = append(s, f)
		}
	}
	return s
}

func TestFleetIsChosenFromFlagsVariablesAndFolder(t *testing.T) {
	for _, row := range strings.Split(table, "\n")[2:] {
		cells := strings.Fields(row)
		for i, command := range []Command{{}, {Changes: true}, {NeedsFolder: true}, {NeedsFolder: true, Changes: true}} {
			got, err := Choose(command, sourcesOf(cells))
			want, noted := strings.CutSuffix(cells[7+i], "!")
			if want == "refused" {
				require.ErrorIs(t, err, ErrAmbiguous, "%+v: %s", command, row)
				continue
			}
			require.NoError(t, err, "%+v: %s", command, row)
			require.Equal(t, cmp.Or(fleets[want].Dir, fleets[want].String()), cmp.Or(got.Dir, got.String()), "%+v: %s", command, row)
			require.Equal(t, noted, got.Overruled.Source != "", "%+v: %s", command, row)
		}
	}
}

func TestChosenFleetNeverContradictsAFlagOrTheShellVariables(t *testing.T) {
	for n := range 3 * 3 * 3 * 3 * 3 * 3 {
		var names []string
		for ; len(names) < 6; n /= 3 {
			names = append(names, []string{"", "A", "B"}[n%3])
		}
		for command, named := range map[Command]string{{Changes: true}: cmp.Or(names[1:3]...), {NeedsFolder: true, Changes: true}: cmp.Or(names[:3]...)} {
			if got, err := Choose(command, sourcesOf(names)); err != nil {
				require.ErrorContains(t, err, fleets["A"].String(), names)
				require.ErrorContains(t, err, fleets["B"].String(), names)
			} else if named != "" {
				require.Equal(t, fleets[named].Dir, got.Dir, names)
			}
		}
	}
}

func TestOldServersFolderChangesTheNewServerOnlyByFlag(t *testing.T) {
	for source, want := range map[Source]error{Remembered: ErrAmbiguous, Variables: ErrAmbiguous, EndpointFlag: nil} {
		old := fleets["A"]
		old.Source, old.Moved = source, true
		_, err := Choose(Command{Changes: true}, Sources{old})
		require.ErrorIs(t, err, want, source)
		for _, c := range []Command{{}, {NeedsFolder: true, Changes: true}} {
			choice, err := Choose(c, Sources{old})
			require.NoError(t, err)
			require.True(t, choice.Moved)
		}
	}
}
