// This file names, seals and opens the objects of a history.

package pglog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"sync"
	"time"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"
)

// maxPiece is the size of the log, in bytes, at which a piece is stored without waiting.
const maxPiece = 8 << 20

// timeLayout is the format of the time in an object's name.
const timeLayout = "20060102T150405.000000Z"

// kind is the folder of a history that has one sort of object.
type kind string

const (
	pieces   kind = "log"
	labels   kind = "bases"
	branches kind = "timelines"
)

// object is a piece of the log, the label of a base, or the start of a timeline. The package comment explains its
// fields.
type object struct {
	start, end Position
	time       time.Time
	timeline   int32
	superseded bool // whether it is the last piece of a timeline that has ended
}

// completeAt returns the time by which nothing was acknowledged that follows a piece.
func (o object) completeAt() time.Time {
	if o.superseded {
		return noTime
	}
	return o.time
}

// noTime is the time of an object that says nothing about what was acknowledged.
var noTime = time.Unix(0, 0).UTC()

func (o object) name() string {
	return fmt.Sprintf("%016X-%016X-%s-%d", uint64(o.end), uint64(o.start), o.time.UTC().Format(timeLayout), o.timeline)
}

func (o object) size() int64 { return int64(o.end - o.start) }

func parseObject(name string) (o object, ok bool) {
	var end, start uint64
	var at string
	if _, err := fmt.Sscanf(name, "%16X-%16X-%23s-%d", &end, &start, &at, &o.timeline); err != nil || start > end {
		return o, false
	}
	parsed, err := time.Parse(timeLayout, at)
	o.start, o.end, o.time = Position(start), Position(end), parsed
	return o, err == nil && o.name() == name
}

// shelf gives access to the objects of one history.
type shelf struct {
	store   Store
	history string
	// lineage hides the objects that are void. Without one, all are listed.
	lineage lineage
}

// openShelf returns a shelf with the lineage that is stored.
func openShelf(ctx context.Context, store Store, history string) (s shelf, err error) {
	s = shelf{store: store, history: history}
	s.lineage, err = s.list(ctx, branches, 0, nil)
	return s, err
}

func (s shelf) path(k kind, o object) string { return path.Join(s.history, string(k), o.name()) }

// list returns the objects that end at or after a position, by their ends. It stops before the first for which
// `until` is true, unless that is nil. It skips files of other programs.
func (s shelf) list(ctx context.Context, k kind, from Position, until func(object) bool) ([]object, error) {
	var found []object
	for name, err := range s.store.List(ctx, path.Join(s.history, string(k)), fmt.Sprintf("%016X", uint64(from))) {
		if err != nil {
			return nil, fmt.Errorf("the bucket cannot be listed: %w", err)
		}
		o, ok := parseObject(name)
		limit := s.lineage.endOf(o.timeline)
		if !ok || o.end > limit {
			continue
		}
		if o.end == limit && k == pieces { // A former primary may state its time after another has taken commits.
			o.superseded = true
		}
		if until != nil && until(o) {
			break
		}
		found = append(found, o)
	}
	return found, nil
}

// Content between these sizes gets zstd's best level, which saves a fifth. It needs 30 ms for a megabyte, which a busy
// server cannot spare, and 35 MB of memory, which an idle one need not hold.
const bestFrom, bestUpTo = 32 << 10, 2 << 20

var (
	usualEncoders, bestEncoders = encodersOf(zstd.SpeedDefault), encodersOf(zstd.SpeedBestCompression)

	decoder = sync.OnceValues(func() (*zstd.Decoder, error) {
		return zstd.NewReader(nil, zstd.WithDecoderMaxMemory(2*maxPiece))
	})
)

func encodersOf(level zstd.EncoderLevel) *sync.Pool {
	return &sync.Pool{New: func() any {
		encoder, _ := zstd.NewWriter(nil, // The options are valid.
			zstd.WithEncoderLevel(level), zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1<<20))
		return encoder
	}}
}

func compress(content []byte) []byte {
	pool := usualEncoders
	if bestFrom <= len(content) && len(content) <= bestUpTo {
		pool = bestEncoders
	}
	encoder := pool.Get().(*zstd.Encoder)
	defer pool.Put(encoder)
	return encoder.EncodeAll(content, make([]byte, 0, len(content)/4))
}

// put stores an object. One without content is stored as an empty file.
func (s shelf) put(ctx context.Context, key string, k kind, o object, content []byte) (err error) {
	if len(content) > 0 {
		if content, err = seal(key, content); err != nil {
			return err
		}
	}
	if err := s.store.Put(ctx, s.path(k, o), content); err != nil {
		return fmt.Errorf("the bucket does not take the changes: %w", err)
	}
	return nil
}

func (s shelf) get(ctx context.Context, key string, k kind, o object) ([]byte, error) {
	return s.getInto(ctx, key, k, o, nil)
}

// getInto is like get, but uses the memory of a buffer if that is large enough.
func (s shelf) getInto(ctx context.Context, key string, k kind, o object, buffer []byte) ([]byte, error) {
	sealed, err := s.store.Get(ctx, s.path(k, o))
	if err != nil {
		return nil, err
	}
	content, err := unseal(key, sealed, buffer)
	if err == nil && k == pieces && int64(len(content)) != o.size() {
		err = errors.New("its size differs from that in its name")
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %s cannot be read: %w", ErrDamaged, s.path(k, o), err)
	}
	return content, nil
}

func seal(key string, content []byte) ([]byte, error) {
	identity, err := age.ParseX25519Identity(key)
	if err != nil {
		return nil, err
	}
	var sealed bytes.Buffer
	w, err := age.Encrypt(&sealed, identity.Recipient())
	if err != nil {
		return nil, err
	}
	_, err = w.Write(compress(content))
	if err := errors.Join(err, w.Close()); err != nil {
		return nil, err
	}
	return sealed.Bytes(), nil
}

func unseal(key string, sealed, buffer []byte) ([]byte, error) {
	identity, err := age.ParseX25519Identity(key)
	if err != nil {
		return nil, err
	}
	r, err := age.Decrypt(bytes.NewReader(sealed), identity)
	if err != nil {
		return nil, err
	}
	compressed, err := io.ReadAll(r)
	if err != nil {
		return nil, err
	}
	decompressor, err := decoder()
	if err != nil {
		return nil, err
	}
	return decompressor.DecodeAll(compressed, buffer[:0])
}
