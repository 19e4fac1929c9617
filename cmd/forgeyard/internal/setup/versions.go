// This file tracks the versions of a fleet folder, of which several operators may have copies. Each machine records
// the version that was last applied to it. A command can therefore tell whether its copy of the folder is outdated.

package setup

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// versionsName is the file that lists every version that this folder has had, one per line and newest last. The line
// format is stored, and must stay compatible.
const versionsName = "versions"

// Version identifies a state of the fleet folder. Each machine records the Version that was last applied to it, and has the zero Version until then.
type Version struct {
	// Round is a counter that decides between conflicting copies of the fleet folder. A restore increments it, and so does an operator who
	// overrides the other copies. The Version with the higher Round always wins, even on a machine that was unreachable during the increment.
	Round int
	ID    string
	Made  string // when and by whom the version was created, as text for people
}

func (v Version) String() string { return fmt.Sprintf("%d %s %s", v.Round, v.ID, v.Made) }

// ParseVersion parses a line of the versions file. It returns the zero Version if the line is malformed.
func ParseVersion(line string) Version {
	words := strings.Fields(line)
	if len(words) < 2 {
		return Version{}
	}
	round, err := strconv.Atoi(words[0])
	if err != nil {
		return Version{}
	}
	return Version{Round: round, ID: words[1], Made: strings.Join(words[2:], " ")}
}

// Versions lists the versions of a fleet's folder, oldest first.
type Versions []Version

// Current returns the newest version, or the zero Version.
func (vs Versions) Current() Version {
	if len(vs) == 0 {
		return Version{}
	}
	return vs[len(vs)-1]
}

// Include reports whether the fleet folder's version history vs covers version v. It does if it
// contains v, or if its current Round is higher, which means that v was deliberately superseded.
func (vs Versions) Include(v Version) bool {
	return v.ID == "" || v.Round < vs.Current().Round || slices.ContainsFunc(vs, func(own Version) bool { return own.ID == v.ID })
}

// ReadVersions reads the version history of the fleet folder dir. A folder that was written before Forgeyard 0.8.0 has none.
func ReadVersions(dir string) (versions Versions, err error) {
	text, err := textfile.Read(filepath.Join(dir, versionsName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, errFolder.Wrap(err, "")
	}
	for line := range strings.Lines(string(userinput.Text(text))) {
		if v := ParseVersion(line); v.ID != "" {
			versions = append(versions, v)
		}
	}
	return versions, nil
}

// maxVersions limits the fleet folder's version history, so that the history's file does not make the folder's archive too large.
const maxVersions = 5000

// AddVersion appends a new Version to the fleet folder's history, recording who made it, where and when. The argument round becomes its Round.
func AddVersion(dir string, round int) error {
	versions, err := ReadVersions(dir)
	if err != nil {
		return err
	}
	computer, _ := os.Hostname() // The error is ignored, because the computer's name only tells colleagues where a version was made.
	made := fmt.Sprintf("%s UTC by %.32s on %.64s",
		time.Now().UTC().Format(time.DateTime), cmp.Or(os.Getenv("SUDO_USER"), os.Getenv("USER"), "a user"), computer)
	versions = append(versions, Version{Round: round, ID: rand.Text()[:16], Made: made})
	var text []byte
	for _, v := range versions[max(0, len(versions)-maxVersions):] {
		text = fmt.Appendln(text, v)
	}
	return replace(filepath.Join(dir, versionsName), text, 0o600)
}
