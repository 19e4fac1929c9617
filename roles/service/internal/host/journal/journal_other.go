//go:build !linux

// This file is a stub for systems other than Linux, which run no keeper.

package journal

import (
	"errors"
	"io"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
)

type recorder struct{}

func newRecorder(Job) (*recorder, error)                { return nil, errors.ErrUnsupported }
func (*recorder) next(pglog.Order) (pglog.Batch, error) { return pglog.Batch{}, errors.ErrUnsupported }
func (*recorder) close()                                {}

func replay(string, Replay, io.Reader) (Replayed, error) { return Replayed{}, errors.ErrUnsupported }
