// This file has the publishers' shared helpers. They encode a channel's pointer as JSON, and check
// whether an already published file has the expected content.

package publish

import (
	"crypto/sha256"
	"encoding/json"
	"io"

	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// maxPointer is the size limit of a channel's pointer file, in bytes. It is large enough for a release with the maximum number of files, all with the
// longest names.
const maxPointer = 8 << 20

func encodePointer(p model.Pointer) []byte {
	text, _ := json.MarshalIndent(p, "", "  ") // Encoding strings and numbers cannot fail.
	return append(text, '\n')
}

func decodePointer(r io.Reader, where string) (p model.Pointer, err error) {
	text, err := io.ReadAll(io.LimitReader(r, maxPointer))
	if err != nil {
		return p, err
	}
	if json.Unmarshal(text, &p) != nil || p.Cluster == "" {
		return model.Pointer{}, model.Refusef("%s is not a channel pointer of Forgeyard; move it away", where)
	}
	return p, nil
}

// sameContent reads an existing file, and returns an error that wraps model.ErrRefused if its digest differs from that of f.
func sameContent(existing io.Reader, f model.File, where string) error {
	sum := sha256.New()
	if _, err := io.Copy(sum, existing); err != nil {
		return err
	}
	if artifactmodel.Digest(sum.Sum(nil)) != f.Digest {
		return model.Refusef("%s exists with other content", where)
	}
	return nil
}
