// This file looks up many release and deployment blobs with few round trips.

package artifact

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/minio/minio-go/v7"

	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/parallel"
)

const (
	// listingPage is the number of keys in one answer of a listing.
	listingPage = 1000
	// worthAPage is how many of the wanted blobs one page of a bucket listing must contain for listing to
	// pay off. With fewer, it is faster to look up each blob with its own request, in parallel.
	worthAPage = 2 * parallel.Requests
)

// StatAll is like Stat for many blobs. The result omits those for which Stat would return ErrMissing.
func StatAll(ctx context.Context, k Kept, digests []model.Digest) (map[model.Digest]Blob, error) {
	digests = slices.Compact(slices.SortedFunc(slices.Values(digests), model.Digest.Compare))
	area, _ := k.(damageNoting)
	bucket, ok := area.Store.(*s3Store)
	if !ok {
		return statEach(ctx, k, digests, map[model.Digest]Blob{})
	}
	found := map[model.Digest]Blob{}
	var noted []model.Digest
	err := parallel.All(ctx, func(ctx context.Context) (err error) {
		unsettled := digests
		if len(digests) > parallel.Requests {
			if found, unsettled, err = bucket.scan(ctx, digests); err != nil {
				return err
			}
		}
		_, err = statEach(ctx, bucket, unsettled, found)
		return err
	}, func(ctx context.Context) (err error) {
		noted, err = bucket.damageNotes(ctx)
		return err
	})
	if err != nil {
		return nil, err
	}
	noted = slices.DeleteFunc(noted, func(d model.Digest) bool { _, wanted := found[d]; return !wanted })
	return statEach(ctx, k, noted, found)
}

// statEach updates found with the result of Stat for each digest, and returns it.
func statEach(ctx context.Context, k Kept, digests []model.Digest, found map[model.Digest]Blob) (map[model.Digest]Blob, error) {
	var mu sync.Mutex
	return found, parallel.Each(ctx, parallel.Requests, len(digests), func(ctx context.Context, i int) error {
		b, err := k.Stat(ctx, digests[i])
		mu.Lock()
		defer mu.Unlock()
		switch {
		case errors.Is(err, ErrMissing):
			delete(found, digests[i])
		case err != nil:
			return err
		default:
			found[digests[i]] = b
		}
		return nil
	})
}

// scan looks for the wanted digests by listing the bucket's blobs. The digests must be sorted. Listing is inefficient in a large bucket,
// so scan stops after a page that contains mostly unwanted blobs. The result "unsettled" holds the digests that it did not reach.
func (s *s3Store) scan(ctx context.Context, wanted []model.Digest) (found map[model.Digest]Blob, unsettled []model.Digest, err error) {
	if err := s.admit.pass(ctx); err != nil {
		return nil, nil, err
	}
	found = map[model.Digest]Blob{}
	listed, before := 0, len(wanted)
	for o := range s.client.ListObjectsIter(ctx, s.bucket, minio.ListObjectsOptions{Prefix: s.blobs(), Recursive: true, MaxKeys: listingPage}) {
		if o.Err != nil {
			return nil, nil, explainS3(o.Err)
		}
		if d, ok := s.parseKey(o.Key); ok {
			next, isWanted := slices.BinarySearchFunc(wanted, d, model.Digest.Compare)
			if wanted = wanted[next:]; isWanted && !o.LastModified.Before(found[d].Modified) {
				found[d] = Blob{Digest: d, Size: o.Size, Modified: o.LastModified}
			}
		}
		if len(wanted) == 0 {
			break
		}
		if listed++; listed%listingPage == 0 {
			if before-len(wanted) < worthAPage {
				return found, wanted, nil
			}
			before = len(wanted)
		}
	}
	return found, nil, explainContext(ctx)
}

// damageNotes returns the digests of the blobs that are recorded as damaged.
func (s *s3Store) damageNotes(ctx context.Context) (noted []model.Digest, err error) {
	prefix := s.prefix + damagePrefix
	for o := range s.client.ListObjectsIter(ctx, s.bucket, minio.ListObjectsOptions{Prefix: prefix}) {
		if o.Err != nil {
			return nil, explainS3(o.Err)
		}
		if d, malformed := model.ParseHex(strings.TrimPrefix(o.Key, prefix)); malformed == nil {
			noted = append(noted, d)
		}
	}
	return noted, explainContext(ctx)
}
