// This file gets a moment of an external database. A daemon replays the WAL of the fleet's Patroni, and sends the dump
// of that one database.

package scratch

import (
	"bufio"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// replayError is a daemon's account of a replay that has failed.
type replayError struct{ wire.ReplayLine }

func (e replayError) Error() string { return e.Note }

// FailureOfReplay returns the kind of a failure that a daemon has reported, or "".
func FailureOfReplay(err error) wire.ReplayFailure {
	e, _ := errors.AsType[replayError](err)
	return e.Failure
}

// Receive puts the dump that a daemon makes of a moment into the empty scratch folder.
func (s Server) Receive(ctx context.Context, m repository.Choice) (result Laid, err error) {
	body, err := s.Daemon.Replay(ctx, s.Live.Environment(), *m.InFleet)
	if err != nil {
		return result, err
	}
	defer body.Close()
	answer := bufio.NewReader(body)
	var line wire.ReplayLine
	for line.Snapshot.ID == "" {
		text, err := answer.ReadBytes('\n')
		if line = (wire.ReplayLine{}); err != nil || json.Unmarshal(text, &line) != nil {
			return result, errors.Join(context.Cause(ctx), uplink.ErrLost)
		}
		if line.Failure != "" {
			return result, replayError{line}
		}
		if line.Note != "" {
			s.Note("%s", line.Note)
		}
	}
	line.Snapshot.Version = m.Snapshot.Version
	archive, err := gzip.NewReader(answer)
	if err != nil {
		return result, uplink.ErrLost
	}
	archive.Multistream(false)
	extract := []string{"tar", "-xof", "-", "-C", s.Rev.Service.Volumes[model.DumpsVolume]}
	err = s.Feed(ctx, s.Rev, extract, archive)
	// Only the checksum at the end shows that nothing was cut off. The reader repeats an earlier error.
	if _, cut := io.Copy(io.Discard, archive); cut != nil && ctx.Err() == nil {
		return result, uplink.ErrLost
	}
	if err != nil {
		return result, fmt.Errorf("the dump cannot be unpacked: %w", err)
	}
	return Laid{Snapshot: line.Snapshot, Warning: line.Warning}, s.KeepOnlyDump(ctx)
}
