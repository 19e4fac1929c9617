// This file keeps the marks of an external database in the bucket of its backups.

package machine

import (
	"context"
	"errors"
	"fmt"
	"path"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	ownership "github.com/forgeyard/forgeyard/roles/service/internal/host/data/identity"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// marksFolder is beside the WAL, where the keys may write. No project can have its name.
const marksFolder = "_alive"

// Marks implements workspace.Machine.
func (m *Machine) Marks(address string, variables map[string]string, environment string) (ownership.Marks, error) {
	if !(model.Backup{Repository: address}).TakesLog() {
		return nil, fmt.Errorf("%w, because it does not begin with s3", ownership.ErrNoMark)
	}
	store, err := pglog.OpenBucket(address, restic.Variables(variables), path.Join(marksFolder, environment))
	if err != nil {
		return nil, err
	}
	return bucketMarks{store}, nil
}

type bucketMarks struct{ pglog.Store }

func (b bucketMarks) Get(ctx context.Context, name string) ([]byte, error) {
	content, err := b.Store.Get(ctx, name)
	if errors.Is(err, pglog.ErrDamaged) {
		return nil, ownership.ErrNoMark
	}
	return content, err
}
