// This file tells the proxy which balancers to trust. The lists come from the keeper's flags and from a file, which can
// change while the services run.

package host

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/front"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// readBalancersEvery is how often the file of load balancer settings is read again.
const readBalancersEvery = time.Second

// balancers merges the load balancer settings from the command line with those from a file. It is not safe for concurrent use.
type balancers struct {
	flags model.Balancers
	log   *slog.Logger
	seen  string // the file's content, or the error of reading it, when it was last read
}

func newBalancers(cfg KeeperConfig) (*balancers, error) {
	split := func(list string) []string { return strings.Fields(strings.ReplaceAll(list, ",", " ")) }
	flags := model.Balancers{TrustedProxies: split(cfg.TrustedProxies), ProxyProtocol: split(cfg.ProxyProtocol)}
	if _, err := flags.TrustedRanges(); err != nil {
		return nil, errSetup.Because("--trusted-proxies: %v", err).Hinted("write it like private,100.64.0.0/10")
	}
	if _, err := flags.ProxyProtocolRanges(); err != nil {
		return nil, errSetup.Because("--proxy-protocol: %v", err).Hinted("list the addresses of your balancers, like 10.0.0.2,10.0.1.0/24")
	}
	return &balancers{flags: flags, log: cfg.Logger}, nil
}

// follow applies the load balancer settings from the file to the proxy. It then reapplies them in the
// background whenever the file changes, until stop is called.
func (b *balancers) follow(file string, proxy *front.Front) (stop func()) {
	_ = proxy.SetBalancers(b.flags) // The error is ignored, because newBalancers has already validated the flags.
	b.reload(file, proxy)
	ctx, cancel := context.WithCancel(context.Background())
	var reader tasks.Children
	reader.Go(func() {
		for backoff.Sleep(ctx, readBalancersEvery) == nil {
			b.reload(file, proxy)
		}
	})
	return func() { cancel(); reader.Wait() }
}

// reload keeps the present settings if the file is invalid. Refusing to run would stop the services.
func (b *balancers) reload(file string, proxy *front.Front) {
	text, err := textfile.Read(file)
	seen := string(text)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	} else if err != nil {
		seen = err.Error()
	}
	if seen == b.seen {
		return
	}
	b.seen = seen
	var now model.Balancers
	if err == nil {
		now, err = b.parse(text)
	}
	if err == nil {
		err = proxy.SetBalancers(now)
	}
	if err != nil {
		b.log.Error("the load balancer settings file cannot be used, so the proxy keeps its settings; correct or delete the file", "file", file, "err", err)
		return
	}
	b.log.Info("the proxy has new settings", "trusted_proxies", now.TrustedProxies, "proxy_protocol", now.ProxyProtocol)
}

// parse parses the file with the load balancer settings. A setting that the file omits defaults to its command-line flag.
func (b *balancers) parse(text []byte) (model.Balancers, error) {
	var settings model.Balancers
	if text = bytes.TrimSpace(bytes.TrimPrefix(text, []byte("\ufeff"))); len(text) > 0 {
		decoder := json.NewDecoder(bytes.NewReader(text))
		decoder.DisallowUnknownFields()
		if err := decoder.Decode(&settings); err != nil {
			return model.Balancers{}, err
		}
	}
	if settings.TrustedProxies == nil {
		settings.TrustedProxies = b.flags.TrustedProxies
	}
	if settings.ProxyProtocol == nil {
		settings.ProxyProtocol = b.flags.ProxyProtocol
	}
	return settings, nil
}
