// This file runs a task's services. Each is a container below its own supervisor, so it is killed when the lease
// expires, like the steps.
//
// All services share the network of the first. Steps in a container join it too, and other steps get loopback ports
// that the runtime chooses, so the ports of two tasks never collide.

package executor

import (
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/container"
	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/internal/tail"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	listenTimeout = 5 * time.Minute // counted from a container's start; pulling its image counts only against the job's timeout
	// loopbackTimeout is how long to keep waiting for a service container that listens only on its own loopback address. Database
	// images do that while they initialize, and then restart on a reachable address. After this timeout, no such restart is expected.
	loopbackTimeout = 2 * time.Minute
	keptServiceLog  = 1 << 20 // how many bytes at the end of a service's output are kept
	loopback        = "127.0.0.1"
)

// service is a service container that has been started.
type service struct {
	model.Service
	name, container string
	pid             int
	stop            context.CancelFunc
	ended           chan struct{}
	// The following fields are valid once the channel ended is closed.
	exit Exit
	log  *tail.Buffer
}

// RunWithServices starts a job's service containers and waits until all of them listen. It then runs t
// with the given Executor, removes the containers, and writes their logs.
func (c *Containers) RunWithServices(ctx context.Context, t Task, wanted map[string]model.Service, steps Executor, output io.Writer) Exit {
	release, err := c.giveNetwork(ctx, &t)
	if err != nil {
		return Exit{Err: err}
	}
	defer release()
	var started []*service
	defer func() {
		for _, s := range slices.Backward(started) { // Stop the containers in reverse order, because they all use the network of the first one.
			c.endService(s, output)
		}
	}()
	t.Env = maps.Clone(t.Env)
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		s := &service{Service: wanted[name], name: name, log: tail.New(keptServiceLog), container: "forgeyard-" + t.Lease + "-" + name}
		if err := c.startService(ctx, t, s, wanted); err != nil {
			return Exit{Err: fmt.Errorf("the service %s cannot be started: %w", name, err)}
		}
		started = append(started, s)
		if t.firstService == "" {
			t.firstService = s.container
		}
		if err := s.await(ctx, func() bool { s.pid = c.runtime.PID(ctx, s.container); return s.pid != 0 }); err != nil {
			return Exit{Err: err}
		}
	}
	for _, s := range started {
		port, err := s.Port, s.awaitListener(ctx, t.Image != "", output)
		if err == nil && t.Image == "" {
			port, err = c.publishedPort(ctx, t.firstService, s)
		}
		if err != nil {
			return Exit{Err: err}
		}
		hostVariable, portVariable := model.ServiceVariables(s.name)
		t.Env[hostVariable], t.Env[portVariable] = loopback, strconv.Itoa(port)
		_, _ = fmt.Fprintf(output, "== service %s: %s=%s %s=%d\n", s.name, hostVariable, loopback, portVariable, port)
	}
	return steps.Run(ctx, t, output)
}

func (c *Containers) startService(ctx context.Context, t Task, s *service, all map[string]model.Service) error {
	if !model.ValidImage(s.Image) { // The runtime might misread an invalid image name as an option or a file name.
		return fmt.Errorf("%q is not the name of an image", s.Image)
	}
	var variables strings.Builder
	for name, value := range s.Env {
		fmt.Fprintf(&variables, "%s=%s\n", name, value)
	}
	dir, err := os.MkdirTemp(t.Root, "service")
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "env"), []byte(variables.String()), 0o600)
	}
	if err != nil {
		return err
	}
	spec := c.spec(t, s.container, s.Image)
	spec.EnvFile, spec.Args = filepath.Join(dir, "env"), s.Argv
	if t.Image == "" && t.firstService == "" {
		for _, other := range all {
			spec.Publish = append(spec.Publish, container.Port{Inside: other.Port})
		}
	}
	if err := c.addLauncher(ctx, t, &spec); err != nil {
		return err
	}
	work := supervisor.Task{
		Steps: []supervisor.Step{{Argv: c.runtime.RunCommand(spec)}},
		Env:   append(os.Environ(), "FORGEYARD_LEASE="+t.Lease), Dir: dir,
		Container: &supervisor.Container{Remove: c.runtime.RemoveCommand(s.container), Processes: ownProcesses},
	}
	p := c.process
	p.Grace = 0 // A service's data is discarded, so it needs no clean shutdown.
	supervised, err := p.start()
	if err != nil {
		return err
	}
	life, unfollow := t.Life.follower()
	// Keep the service container running when the job is cancelled, because the job's steps may still need it during their grace period.
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	s.stop, s.ended = stop, make(chan struct{})
	go func() { // endService waits for this goroutine.
		defer close(s.ended)
		defer unfollow()
		s.exit = supervised.wait(running, p, Task{Lease: t.Lease, Dir: dir, Guard: t.Guard, Life: life}, work, s.log, func() {})
	}()
	return nil
}

// await polls until the function ready returns true. It fails if the service container exits first.
func (s *service) await(ctx context.Context, ready func() bool) error {
	pause := backoff.Pause{First: 20 * time.Millisecond, Limit: 500 * time.Millisecond}
	for !ready() {
		select {
		case <-s.ended:
			return fmt.Errorf("the service %s exited before it listened on port %d (%s); see its log", s.name, s.Port, s.ending())
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(pause.Next()):
		}
	}
	return nil
}

func (s *service) ending() string {
	switch x := s.exit; {
	case x.Err != nil:
		return x.Err.Error()
	case x.Limit != "":
		return x.Limit
	case x.Code != nil:
		return fmt.Sprint("exit status ", *x.Code)
	}
	return "killed"
}

// awaitListener waits until the job's steps can connect to the service. The parameter sharesNetwork is true if they can reach the service's loopback address.
func (s *service) awaitListener(ctx context.Context, sharesNetwork bool, output io.Writer) error {
	timedOut := fmt.Errorf("the service %s does not listen on port %d after %s", s.name, s.Port, listenTimeout)
	ctx, cancel := context.WithTimeoutCause(ctx, listenTimeout, timedOut)
	defer cancel()
	var onLoopbackSince time.Time
	return s.await(ctx, func() bool {
		state := container.Listens(s.pid, s.Port)
		if state != container.OnLoopback {
			onLoopbackSince = time.Time{}
			return state == container.Reachable
		}
		if onLoopbackSince.IsZero() {
			onLoopbackSince = time.Now()
			_, _ = fmt.Fprintf(output, "== service %s listens only on its own loopback; waiting for it to listen on 0.0.0.0:%d\n", s.name, s.Port)
		}
		return sharesNetwork && time.Since(onLoopbackSince) > loopbackTimeout
	})
}

func (c *Containers) publishedPort(ctx context.Context, first string, s *service) (int, error) {
	port, err := c.runtime.PublishedPort(ctx, first, s.Port)
	if err != nil {
		return 0, fmt.Errorf("the port of the service %s is not published, "+
			"which happens if --container-args has --network none or --network host; give the job an image: %w",
			s.name, err)
	}
	return port, nil
}

func (c *Containers) endService(s *service, output io.Writer) {
	note := ""
	select {
	case <-s.ended:
		note = ", which exited by itself (" + s.ending() + ")"
		// Remove the container now. The runtime could not remove it automatically while other containers used its network.
		if err := c.runtime.Remove(s.container); err != nil {
			note += "; " + err.Error()
		}
	default:
	}
	s.stop()
	<-s.ended
	log := s.log.Bytes()
	if s.log.Total() > int64(len(log)) {
		note += "; the beginning of the log is omitted"
	}
	if len(log) > 0 && log[len(log)-1] != '\n' {
		log = append(log, '\n')
	}
	_, _ = fmt.Fprintf(output, "== log of the service %s%s\n%s", s.name, note, log)
}
