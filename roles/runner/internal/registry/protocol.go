// This file defines the requests, responses and errors of the OCI distribution API.

package registry

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
)

// answerWithin limits how long an image push waits for an optional response from the daemons. It is below Docker's timeout of 30 s.
const answerWithin = 20 * time.Second

// request is an HTTP request to the image registry, with the parsed parts of its path.
type request struct {
	*http.Request
	w          http.ResponseWriter
	repository string // the URL's path up to and including the repository's name
	reference  string // a digest, a tag or an upload's id
}

func (r request) repositoryName() string { return strings.TrimPrefix(r.repository, "/v2/") }

// refusal is an error response of the OCI distribution API.
type refusal struct {
	status        int
	code, message string
}

func (r *refusal) Error() string { return r.message }

// refuse writes an error response. It uses a 4xx status even if the disk or the artifact store has
// failed, because registry clients hide the message of a 5xx response.
func refuse(w http.ResponseWriter, err error) {
	r := &refusal{http.StatusConflict, "DENIED", "the agent cannot serve this request: " + err.Error()}
	errors.As(err, &r)
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(r.status)
	// The error is ignored, because the client may have disconnected.
	_ = json.NewEncoder(w).Encode(map[string][]map[string]string{"errors": {{"code": r.code, "message": r.message}}})
}

func created(r request, kind string, d digest.Digest) error {
	r.w.Header().Set("Location", r.repository+"/"+kind+"/"+d.String())
	r.w.Header().Set("Docker-Content-Digest", d.String())
	r.w.WriteHeader(http.StatusCreated)
	return nil
}

func parseDigest(text string) (digest.Digest, error) {
	d, err := digest.Parse(text)
	if err != nil || d.Algorithm() != digest.SHA256 {
		return "", &refusal{http.StatusBadRequest, "DIGEST_INVALID", fmt.Sprintf("%.100q is not a digest like sha256:…", text)}
	}
	return d, nil
}
