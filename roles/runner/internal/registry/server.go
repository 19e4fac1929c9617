// Package registry lets the jobs of an agent push and pull images with the OCI distribution API, on loopback.
//
// It stores nothing itself. Each job has a Session with its own password, and sees only the blobs of its Store. The
// registry of go-containerregistry holds each upload in memory, and that of distribution needs a storage driver with
// paths, so neither fits.
package registry

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"regexp"
	"strconv"
	"sync"
	"time"
)

// The ports are below Linux's ephemeral range, so an agent's port is still free after a restart.
const firstPort, ports, portTries = 21000, 9000, 100

// Server is the container registry that an agent offers to its jobs. It starts listening when the first session is opened.
type Server struct {
	seed string
	log  *slog.Logger

	mu       sync.Mutex
	address  string
	http     *http.Server
	serving  sync.WaitGroup
	sessions map[string]*Session // by password
}

// NewServer returns an image registry server. Its address is derived from seed, and so stays the same
// across restarts. Podman remembers which layers a registry has by the registry's address.
func NewServer(seed string, log *slog.Logger) *Server {
	return &Server{seed: seed, log: log, sessions: map[string]*Session{}}
}

// Address returns the host and port, or "" before the first session.
func (s *Server) Address() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.address
}

func (s *Server) listen() (err error) {
	sum := sha256.Sum256([]byte(s.seed))
	var l net.Listener
	for i := 0; i < portTries && l == nil; i++ {
		l, err = net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(firstPort+(int(binary.BigEndian.Uint16(sum[:]))+i)%ports))
	}
	if err != nil {
		return fmt.Errorf("cannot open a local port for pushing images: %w", err)
	}
	server := &http.Server{Handler: s, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute}
	s.address, s.http = l.Addr().String(), server
	s.serving.Go(func() {
		if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			s.log.Error("jobs can no longer push images", "err", err)
		}
	})
	return nil
}

// Close stops listening.
func (s *Server) Close() (err error) {
	s.mu.Lock()
	if s.http != nil {
		err = s.http.Close()
	}
	s.mu.Unlock()
	s.serving.Wait()
	return err
}

// Open begins a job's session, which keeps its files in the existing folder dir. Its credential is valid until ctx is
// done or Revoke is called.
func (s *Server) Open(ctx context.Context, store Store, dir string) (*Session, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.http == nil {
		if err := s.listen(); err != nil {
			return nil, err
		}
	}
	session := newSession(ctx, store, dir)
	session.Address, session.Password = s.address, rand.Text()
	session.forget = func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.sessions, session.Password)
	}
	s.sessions[session.Password] = session
	return session, nil
}

// enter authenticates a request, registers it as in progress, and returns its session. It returns nil without a valid credential.
func (s *Server) enter(r *http.Request) *Session {
	_, password, _ := r.BasicAuth()
	s.mu.Lock()
	defer s.mu.Unlock()
	session := s.sessions[password]
	if session == nil || session.life.Err() != nil {
		return nil
	}
	session.requests.Add(1)
	return session
}

// route matches the API's paths. It accepts any repository name, because all repositories of a session share their blobs.
var route = regexp.MustCompile(`^(/v2/.+)/(blobs/uploads|blobs|manifests)/([^/]*)$`)

func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Docker-Distribution-API-Version", "registry/2.0")
	session := s.enter(r)
	if session == nil {
		w.Header().Set("WWW-Authenticate", `Basic realm="forgeyard"`)
		refuse(w, &refusal{http.StatusUnauthorized, "UNAUTHORIZED", "use the credential in the running job's ~/.docker/config.json"})
		return
	}
	defer session.requests.Done()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	// Docker's engine is not one of the job's processes, so it may still be transferring after the job has exited.
	defer context.AfterFunc(session.life, func() {
		cancel()
		control := http.NewResponseController(w)
		// The errors are ignored, because they only mean that the client has disconnected.
		_, _ = control.SetReadDeadline(time.Now()), control.SetWriteDeadline(time.Now())
	})()
	if r.URL.Path == "/v2/" {
		return
	}
	var serve func(request) error
	parts := route.FindStringSubmatch(r.URL.Path)
	if parts != nil {
		serve = session.handler(r.Method + " " + parts[2])
	}
	if serve == nil {
		refuse(w, &refusal{http.StatusNotFound, "UNSUPPORTED", "the agent only supports the requests needed to push and pull images"})
	} else if err := serve(request{Request: r.WithContext(ctx), w: w, repository: parts[1], reference: parts[3]}); err != nil {
		refuse(w, err)
	}
}
