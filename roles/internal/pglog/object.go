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
	pieces kind = "log"
	labels kind = "bases"
)

// object is a piece of the log, or the label of a base. The package comment explains its fields.
type object struct {
	start, end Position
	time       time.Time
}

func (o object) name() string {
	return fmt.Sprintf("%016X-%016X-%s", uint64(o.end), uint64(o.start), o.time.UTC().Format(timeLayout))
}

func (o object) size() int64 { return int64(o.end - o.start) }

func parseObject(name string) (o object, ok bool) {
	var end, start uint64
	var at string
	if _, err := fmt.Sscanf(name, "%16X-%16X-%s", &end, &start, &at); err != nil || start > end {
		return o, false
	}
	parsed, err := time.Parse(timeLayout, at)
	o = object{Position(start), Position(end), parsed}
	return o, err == nil && o.name() == name
}

// shelf gives access to the objects of one history.
type shelf struct {
	store   Store
	history string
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
		if ok && until != nil && until(o) {
			break
		}
		if ok {
			found = append(found, o)
		}
	}
	return found, nil
}

var (
	encoder = sync.OnceValues(func() (*zstd.Encoder, error) {
		return zstd.NewWriter(nil,
			zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1<<20))
	})
	decoder = sync.OnceValues(func() (*zstd.Decoder, error) {
		return zstd.NewReader(nil, zstd.WithDecoderMaxMemory(2*maxPiece))
	})
)

// put stores an object. One without content is stored as an empty file.
func (s shelf) put(ctx context.Context, key string, k kind, o object, content []byte) (err error) {
	if len(content) > 0 {
		if content, err = seal(key, content); err != nil {
			return err
		}
	}
	if err := s.store.Put(ctx, s.path(k, o), content); err != nil {
		return fmt.Errorf("the bucket does not take the log: %w", err)
	}
	return nil
}

func (s shelf) get(ctx context.Context, key string, k kind, o object) ([]byte, error) {
	sealed, err := s.store.Get(ctx, s.path(k, o))
	if err != nil {
		return nil, err
	}
	content, err := unseal(key, sealed)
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
	compressor, err := encoder()
	if err != nil {
		return nil, err
	}
	var sealed bytes.Buffer
	w, err := age.Encrypt(&sealed, identity.Recipient())
	if err != nil {
		return nil, err
	}
	_, err = w.Write(compressor.EncodeAll(content, nil))
	if err := errors.Join(err, w.Close()); err != nil {
		return nil, err
	}
	return sealed.Bytes(), nil
}

func unseal(key string, sealed []byte) ([]byte, error) {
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
	return decompressor.DecodeAll(compressed, nil)
}
