// This file finds the failed and the slowest requests of one minute of an environment's chart.

package console

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const listedRequests = 20

// minuteRequests sums up the request log between two times.
type minuteRequests struct {
	Since, Until    time.Time
	Total, Failures int
	Failed, Slowest []model.Request // the first that have failed, and the slowest in descending order
}

// Beside returns the start of the minute that is n minutes later, as the page's address has it.
func (m *minuteRequests) Beside(n int) string {
	return m.Since.Add(time.Duration(n) * time.Minute).Format(time.RFC3339)
}

func (m *minuteRequests) add(r model.Request) {
	m.Total++
	if r.Status >= http.StatusInternalServerError {
		if m.Failures++; len(m.Failed) < listedRequests {
			m.Failed = append(m.Failed, r)
		}
	}
	i, _ := slices.BinarySearchFunc(m.Slowest, r, func(a, b model.Request) int {
		return cmp.Compare(b.Millis, a.Millis)
	})
	if i < listedRequests {
		m.Slowest = slices.Insert(m.Slowest, i, r)
		m.Slowest = m.Slowest[:min(len(m.Slowest), listedRequests)]
	}
}

// loadMinute reads the requests of the minute that begins at the given time.
func (p *serviceLogPage) loadMinute(v *visit, start string) error {
	at, err := time.Parse(time.RFC3339, start)
	if err != nil {
		return model.ErrInvalid.Because("minute: %.40q is not a time like 2026-03-01T14:00:00Z", start)
	}
	v.still = true
	m := &minuteRequests{Since: at.UTC(), Until: at.Add(time.Minute).UTC()}
	p.Minute = m
	ctx, cancel := context.WithTimeout(v.request.Context(), searchTimeout)
	defer cancel()
	readers, _, err := v.console.api.LogReaders(ctx, client.LogSearch{
		Environment: p.Environment, Query: model.LogQuery{Requests: true, Since: m.Since, Until: m.Until},
	})
	if err != nil {
		return err
	}
	troubled := func(h model.HostLog) { p.Troubles = append(p.Troubles, h) }
	return client.MergeLogs(ctx, readers, troubled, func(l model.LogLine) error {
		if l.Request != nil {
			m.add(*l.Request)
		}
		return nil
	})
}
