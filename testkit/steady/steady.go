// Package steady is a client that sends 50 requests a second to a fleet of processes, and counts those that fail.
package steady

import (
	"context"
	"crypto/rand"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// Start begins sending a steady stream of API requests, of which every fifth submits a run. It uses the CLI's client, which fails over
// between the daemons. The returned function stops the stream and waits for the requests in flight. It may be called more than once.
func Start(f *fleet.Fleet) (finish func() (sent int, failed []error), err error) {
	var endpoints []string
	for _, n := range f.Nodes() {
		endpoints = append(endpoints, n.Endpoint())
	}
	var clients []*client.Client // each client tries a different daemon first
	for i := range endpoints {
		c, err := client.New(slices.Concat(endpoints[i:], endpoints[:i]))
		if err != nil {
			return nil, err
		}
		clients = append(clients, c)
	}
	var mu sync.Mutex
	var failed []error
	var work sync.WaitGroup
	sent := 0
	ctx, stop := context.WithCancel(context.Background())
	work.Go(func() {
		tick := time.NewTicker(time.Second / 50)
		defer tick.Stop()
		for ; ctx.Err() == nil; sent++ {
			c, submit := clients[sent%len(clients)], sent%5 == 0
			work.Go(func() {
				if err := send(c, submit); err != nil {
					mu.Lock()
					defer mu.Unlock()
					failed = append(failed, err)
				}
			})
			<-tick.C
		}
	})
	return sync.OnceValues(func() (int, []error) {
		stop()
		work.Wait()
		for _, c := range clients {
			c.Close()
		}
		return sent, failed
	}), nil
}

func send(c *client.Client, submit bool) error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if submit {
		return c.Post(ctx, "/v1/runs", rand.Text(), fleet.ShellRun("request", 1, "true"), &model.RunDocument{})
	}
	return c.Get(ctx, "/v1/agents", nil, &model.AgentListDocument{})
}
