// This file finds release channels whose version in the database differs from the one at their publishers.

package symptoms

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/pointers"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// Channels compares each release channel's version with the one that its publishers point to. It skips channels with a promotion in progress.
func Channels(ctx context.Context, db *store.Store, publishers pointers.Publishers, view func() fsm.View) (found []health.Finding) {
	if len(publishers) == 0 {
		return nil
	}
	before, err := db.Channels(ctx)
	if err != nil {
		return nil
	}
	reading, cancel := context.WithTimeout(ctx, lookTimeout-2*time.Second)
	defer cancel()
	read := publishers.Read(reading, before)
	after, err := db.Channels(ctx)
	if err != nil {
		return nil
	}
	latest := map[string]string{}
	for _, c := range after {
		latest[c.Project+"/"+c.Name] = c.Latest
	}
	v := view()
	for _, p := range read {
		name := p.Channel.Project + "/" + p.Channel.Name
		if p.Channel.Moving || latest[name] != p.Channel.Latest { // Skip the channel if a promotion ran while its published pointer was being read.
			continue
		}
		f, wrong := compare(name, p, v)
		if wrong && !slices.ContainsFunc(found, func(g health.Finding) bool { return g.Subject == f.Subject }) {
			found = append(found, f)
		}
	}
	return found
}

func compare(name string, p pointers.Pointer, v fsm.View) (f health.Finding, wrong bool) {
	f = health.Finding{
		Code: health.CodeChannel, Severity: health.SeverityFailure, Subject: name,
		Summary: fmt.Sprintf("channel %s disagrees with its pointer at %s", name, p.Publisher),
		Fix:     "see its history, then promote the right version: forgeyard release history " + name,
	}
	want, got := p.Channel, p.Found
	switch {
	case errors.Is(p.Err, model.ErrRefused):
		f.Evidence, f.Fix = p.Err.Error(), "repair the pointer, or the access to it"
	case p.Err != nil:
		f.Severity, f.Subject, f.Summary = health.SeverityNote, p.Publisher, "the pointers at "+p.Publisher+" could not be compared with their channels"
		f.Evidence, f.Fix = p.Err.Error(), "check the publisher: forgeyard config show"
	case got.Cluster == v.ClusterID.String() && got.Generation > v.Generation:
		f.Evidence = fmt.Sprintf("generation %d wrote the pointer, so this fleet, in generation %d, cannot promote there", got.Generation, v.Generation)
		f.Fix = "stop any other copy of this cluster; then: forgeyard cluster recover database --generation " + fmt.Sprint(uint64(got.Generation+1))
	case got.Version == want.Version && (got.Promotion == want.Promotion || got.Promotion == want.Latest):
		return f, false
	// The publisher was added after the last promotion.
	case !slices.Contains(want.PublishedTo, p.Publisher) && (got.Version == "" || got.Version == want.Version):
		return f, false
	default:
		f.Evidence = fmt.Sprintf("the channel has %s, and the pointer names %.128s (promotion %.64s)",
			cmp.Or(want.Version, "no release"), cmp.Or(got.Version, "no release"), cmp.Or(got.Promotion, "none"))
	}
	return f, true
}
