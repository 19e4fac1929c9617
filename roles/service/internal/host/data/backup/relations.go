// This file remembers which tables the files of a server have belonged to. The WAL names only files, and the server
// forgets a file's table when that is truncated, rewritten or dropped.

package backup

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// seenRelations is the content of the file folder.Relations, which is a stored format.
type seenRelations struct {
	History   string         `json:"history"`
	Relations []seenRelation `json:"relations"` // from old to new
}

type seenRelation struct {
	pglog.Relation
	At time.Time `json:"at"` // when it last existed
}

// LearnRelations returns the relations of the present history from old to new, including those that are gone. It asks
// the server if that is running, and remembers the answer.
func (l *WAL) LearnRelations(ctx context.Context) (all []pglog.Relation) {
	l.learning.Lock()
	defer l.learning.Unlock()
	var seen seenRelations
	text, _ := os.ReadFile(l.Folder.Relations()) // Without the file, only the present names are known.
	if history := l.shipper.State().History.ID; json.Unmarshal(text, &seen) != nil || seen.History != history {
		seen = seenRelations{History: history}
	}
	if shipment, err := l.Running(); err == nil && !shipment.History().IsJournal {
		if err := l.addRelations(ctx, shipment.Server(), &seen); err != nil {
			l.Logger.Warn("cannot record the names of the tables, so env changes may lack some", "err", err)
		}
	}
	for _, r := range seen.Relations {
		all = append(all, r.Relation)
	}
	return all
}

func (l *WAL) addRelations(ctx context.Context, server pglog.Server, seen *seenRelations) error {
	ctx, cancel := context.WithTimeout(ctx, workspace.AskLimit)
	defer cancel()
	present, err := server.Relations(ctx)
	if err != nil {
		return err
	}
	exists, now := map[pglog.File]bool{}, time.Now().UTC().Truncate(time.Second)
	for _, r := range present {
		exists[r.File] = true
	}
	seen.Relations = slices.DeleteFunc(seen.Relations, func(r seenRelation) bool {
		return exists[r.File] || now.Sub(r.At) > pglog.Retention+pglog.BaseEvery
	})
	for _, r := range present {
		seen.Relations = append(seen.Relations, seenRelation{r, now})
	}
	text, _ := json.Marshal(seen) // Marshal cannot fail for strings, numbers and the present time.
	return atomicfile.Write(l.Folder.Relations(), text, 0o600)
}

// Stored returns the present history with its store.
func (l *WAL) Stored(ctx context.Context) (pglog.Store, pglog.History, error) {
	history := l.shipper.State().History
	if history.ID == "" || history.IsJournal {
		return nil, history, errors.New("this host stores no WAL of it; that needs backup: postgres in a container, " +
			"an s3: repository, and a first backup")
	}
	store, err := l.shipper.Open(ctx)
	return store, history, err
}
