// This file makes the test fleet a provider for rolling deployments. It restarts each daemon with the binary that the deployment requests.

package fleet

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/deploy/provider"
)

// replaceStopTimeout is how long a daemon may take to stop before it is killed.
const replaceStopTimeout = 15 * time.Second

type supervisor struct {
	fleet  *Fleet
	server *http.Server
	served sync.WaitGroup

	mu     sync.Mutex // held for a whole call, so no caller sees a half-replaced daemon
	closed bool
	newest provider.Request // the request with the highest generation and epoch
	images map[*Process]string
}

// providerSetting returns the value of the daemons' deploy.provider setting.
func (f *Fleet) providerSetting() string {
	if !f.opts.Rolling {
		return ""
	}
	return "unix://" + f.supervisorSocket()
}

func (f *Fleet) supervisorSocket() string { return f.path("images", "provider.sock") }

func (f *Fleet) startSupervisor(context.Context) error {
	if !f.opts.Rolling {
		return nil
	}
	if err := os.Mkdir(f.path("images"), 0o700); err != nil {
		return err
	}
	l, err := net.Listen("unix", f.supervisorSocket())
	if err != nil {
		return fmt.Errorf("provider socket: %w", err)
	}
	s := &supervisor{fleet: f, images: map[*Process]string{}}
	s.server = &http.Server{Handler: provider.Handler(s), ReadHeaderTimeout: callTimeout}
	s.served.Go(func() { _ = s.server.Serve(l) }) // returns when the supervisor is closed
	f.supervisor = s
	return nil
}

// close shuts the supervisor down. After it returns, the supervisor starts no more daemons.
func (s *supervisor) close() error {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	defer s.served.Wait()
	return s.server.Close()
}

// admit rejects a stale or invalid request. The caller must hold mu.
func (s *supervisor) admit(r provider.Request) (*Node, error) {
	if cmp.Or(cmp.Compare(r.Generation, s.newest.Generation), cmp.Compare(r.Epoch, s.newest.Epoch)) < 0 {
		return nil, fmt.Errorf("epoch %d is stale: the supervisor has seen epoch %d", r.Epoch, s.newest.Epoch)
	}
	if digest, err := hex.DecodeString(r.Image); err != nil || len(digest) != sha256.Size {
		return nil, fmt.Errorf("%.80q is not a SHA-256", r.Image)
	}
	if s.closed {
		return nil, errors.New("the fleet is stopping")
	}
	s.newest = r
	return s.fleet.Node(r.Name)
}

func (s *supervisor) Stage(_ context.Context, r provider.Request) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	n, err := s.admit(r)
	if err != nil {
		return err
	}
	previous := s.observe(n)
	if previous.State != provider.Running {
		return fmt.Errorf("%s does not run", n.Name)
	}
	return errors.Join(s.keep(executableOf(n.process()), previous.Image), s.keep(r.File, r.Image))
}

func executableOf(p *Process) string { return fmt.Sprintf("/proc/%d/exe", p.PID()) }

func (s *supervisor) keep(source, image string) error {
	path := s.fleet.path("images", image)
	if _, err := os.Stat(path); err == nil {
		return nil
	}
	out, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o700)
	if err != nil {
		return err
	}
	digest, err := copyAndHash(out, source)
	if err := errors.Join(err, out.Close()); err != nil {
		return err
	}
	if digest != image {
		return fmt.Errorf("%s is not image %s", source, image)
	}
	return os.Rename(out.Name(), path)
}

func copyAndHash(out io.Writer, path string) (string, error) {
	in, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer in.Close()
	h := sha256.New()
	_, err = io.Copy(io.MultiWriter(out, h), in)
	return hex.EncodeToString(h.Sum(nil)), err
}

// Replace restarts a daemon with the requested binary. It finishes even if its caller dies.
func (s *supervisor) Replace(ctx context.Context, r provider.Request) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	n, err := s.admit(r)
	if err != nil || s.observe(n).Image == r.Image {
		return err
	}
	path := s.fleet.path("images", r.Image)
	if _, err := os.Stat(path); err != nil {
		return fmt.Errorf("image %s was not staged", r.Image)
	}
	return n.Replace(context.WithoutCancel(ctx), path)
}

// Replace stops the daemon, if it runs, and starts it from another binary, which later starts use too.
func (n *Node) Replace(ctx context.Context, binary string) error {
	ctx, cancel := context.WithTimeout(ctx, replaceStopTimeout)
	defer cancel()
	_ = n.process().Stop(ctx) // The error is ignored, because the process is gone even if it had to be killed.
	n.mu.Lock()
	n.binary = binary
	n.mu.Unlock()
	return n.start()
}

func (s *supervisor) Observe(_ context.Context, r provider.Request) (provider.Observation, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n, err := s.fleet.Node(r.Name)
	if err != nil {
		return provider.Observation{}, err
	}
	return s.observe(n), nil
}

// observe reports the state of a daemon. The caller must hold mu.
func (s *supervisor) observe(n *Node) provider.Observation {
	p := n.process()
	switch {
	case p == nil:
		return provider.Observation{State: provider.Changing}
	case !p.Running():
		return provider.Observation{State: provider.Stopped, Detail: fmt.Sprintf("with status %d; see %s", p.ExitCode(), n.LogFile())}
	}
	if s.images[p] == "" {
		image, err := copyAndHash(io.Discard, executableOf(p))
		if err != nil { // The process is exiting.
			return provider.Observation{State: provider.Changing}
		}
		s.images[p] = image
	}
	return provider.Observation{State: provider.Running, Image: s.images[p]}
}
