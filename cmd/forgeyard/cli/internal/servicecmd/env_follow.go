// forgeyard env logs -f: the output of all hosts, as it is written.

package servicecmd

import (
	"context"
	"encoding/json"
	"strings"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	followEvery = 500 * time.Millisecond
	// hostsEvery is how often it looks for hosts that have joined.
	hostsEvery = 3 * time.Second
)

func drawHostLog(p *shell.Painter, h model.HostLog) {
	for line := range strings.Lines(h.Text) {
		p.Line("%s | %s", h.Host, strings.TrimRight(line, "\r\n"))
	}
	if h.Error != "" {
		p.Line("%s | %s", h.Host, p.Bad("no output: "+h.Error))
	}
}

// followLogs goes on until ctx ends. With -o json it prints one HostLog on each line.
func (a *app) followLogs(ctx context.Context, name, only string, lines int) error {
	// The first call refuses a wrong environment, host or number of lines.
	if _, err := shell.Call3(ctx, a.App, (*client.Client).ServiceLogs, name, only, lines); err != nil {
		return err
	}
	api, err := a.Client(ctx)
	if err != nil {
		return err
	}
	var following sync.WaitGroup
	defer following.Wait()
	hosts, stop := context.WithCancel(ctx)
	defer stop()
	var printing sync.Mutex
	show := func(h model.HostLog) error {
		printing.Lock()
		defer printing.Unlock()
		if a.Structured() {
			return json.NewEncoder(a.IO.Out).Encode(h)
		}
		return a.Print(shell.Result{Doc: h, Draw: func(p *shell.Painter) { drawHostLog(p, h) }})
	}
	followed := map[string]bool{}
	err = retry(hosts, func() (bool, error) {
		e, err := api.Environment(hosts, name)
		if err != nil {
			return false, err
		}
		for _, h := range e.Hosts {
			if !followed[h.Name] && (only == "" || only == h.Name) {
				followed[h.Name] = true
				following.Go(func() { defer stop(); followHost(hosts, api, name, h.Name, lines, show) })
			}
		}
		return false, backoff.Sleep(hosts, hostsEvery)
	})
	if hosts.Err() != nil {
		return nil
	}
	return err
}

// followHost shows a host's trouble once, and goes on where it was when the host is back. It ends when show fails.
func followHost(ctx context.Context, api *client.Client, name, host string, lines int, show func(model.HostLog) error) {
	for after, trouble := "", ""; ctx.Err() == nil; {
		var logs model.Logs
		var err error
		if after == "" {
			logs, err = api.ServiceLogs(ctx, name, host, lines)
		} else {
			logs, err = api.FollowServiceLog(ctx, name, host, after)
		}
		var h model.HostLog
		if err == nil && len(logs.Hosts) == 1 { // otherwise it has run nothing yet, or the fleet is away
			h = logs.Hosts[0]
			if h.Error == "" && h.Next == "" {
				if h.Error = "its keeper or its daemon is too old to be followed"; trouble == h.Error {
					h.Text = ""
				}
			} else if h.Error == "" {
				after = h.Next
			}
			if (h.Text != "" || h.Error != "" && h.Error != trouble) && show(h) != nil {
				return
			}
			trouble = h.Error
		}
		if len(h.Text) < 32<<10 {
			_ = backoff.Sleep(ctx, followEvery) // the loop's condition tells of the end
		}
	}
}
