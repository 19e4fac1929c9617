// This file describes snapshots and base backups.

package repository

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/sqlite"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Describe returns a snapshot as the API shows it.
func Describe(s restic.Snapshot) model.Snapshot {
	return model.Snapshot{
		ID: s.ShortID(), Time: s.Time, Dump: s.Dump, Version: s.Version, Bytes: s.Bytes, DiscardedBy: s.DiscardedBy,
		Database: s.Database,
	}
}

// DescribeWithMigrations is like Describe, and adds the marks of the migrations.
func DescribeWithMigrations(s restic.Snapshot) model.Snapshot {
	described := Describe(s)
	described.Migrations = s.Migrations
	return described
}

// DescribeMoment returns a moment as the API shows it.
func DescribeMoment(m restorepoint.Moment, version string) model.Snapshot {
	m.Time = m.Time.UTC().Truncate(time.Microsecond)
	return model.Snapshot{ID: m.ID(), Time: m.Time, Version: version}
}

// BaseFile is the file of a base backup that has its BaseFacts.
const BaseFile = "base.json"

// BaseFacts is what a replay must know about a base. It is a stored format.
type BaseFacts struct {
	pglog.History
	Directory    string `json:"directory"` // the server's data directory, inside its container
	Architecture string `json:"architecture"`
	// Collation and Needs are empty in a base of feature version 13.
	Collation pglog.Collation `json:"collation,omitempty"`
	Needs     pglog.Needs     `json:"needs,omitzero"`
	// The following start the server again. Image is "" if it was among the files of the release, and a base of feature
	// version 13 then lacks the Digest too.
	Image   string            `json:"image,omitempty"`
	Digest  string            `json:"digest,omitempty"`
	Run     []string          `json:"run,omitempty"`
	Args    []string          `json:"args,omitempty"`
	Volumes map[string]string `json:"volumes"`
	// Databases lists the SQLite databases that have been sound. The base of a journal has only it and the history.
	Databases sqlite.List `json:"databases,omitempty"`
}

// ReadFacts reads the facts in the download of a base backup.
func ReadFacts(download string, base restic.Snapshot) (facts BaseFacts, err error) {
	root, err := os.OpenRoot(download)
	if err != nil {
		return facts, err
	}
	defer root.Close()
	text, err := root.ReadFile(path.Join(folder.BaseName, BaseFile))
	if err != nil || json.Unmarshal(text, &facts) != nil || !facts.IsValid() && !facts.IsJournal {
		return facts, pglog.Unreplayable{Cause: fmt.Errorf("the base backup %s lacks its key", base.ShortID())}
	}
	return facts, nil
}

// ImageDigest identifies the image of a revision. It is "" until a registry's tag has been resolved.
func ImageDigest(rev model.Revision) string {
	isIndex := func(f model.File) bool { return f.Name == path.Join(rev.Service.Image, "index.json") }
	if i := slices.IndexFunc(rev.Files, isIndex); i >= 0 && !rev.Pull {
		return rev.Files[i].Digest
	}
	return rev.ImageDigest
}

// IsOfImage reports whether a revision has the image that has written the base, which was taken of a version.
func (f BaseFacts) IsOfImage(rev model.Revision, version string) bool {
	if f.Digest == "" {
		return !rev.Pull && rev.Version == version
	}
	return f.Digest == ImageDigest(rev)
}

// RevisionLike returns a revision that starts the base's own server, with the variables and secrets of another.
func (f BaseFacts) RevisionLike(rev model.Revision) model.Revision {
	s := &rev.Service
	s.Image, rev.ImageDigest, s.Run, s.Args, s.Volumes = f.Image, f.Digest, f.Run, f.Args, f.Volumes
	env := map[string]string{}
	maps.Copy(env, rev.Env)
	env["PGDATA"] = f.Directory
	rev.Env = env
	return rev
}

// Unkept returns the tablespaces whose folders are in none of the volumes that a base backup copies.
func Unkept(all []pglog.Tablespace, s model.Service) []pglog.Tablespace {
	return slices.DeleteFunc(all, func(t pglog.Tablespace) bool {
		for name, volume := range s.Volumes {
			if name != model.DumpsVolume && strings.HasPrefix(t.Folder+"/", path.Clean(volume)+"/") {
				return true
			}
		}
		return false
	})
}
