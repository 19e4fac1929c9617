// Package admission runs the live modules for client requests: admission modules for runs and promotions, and hook
// modules for webhooks.
package admission

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/deploy/guest"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/participant"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// ErrDenied (FY-DEPLOY-003) means that an admission module denied the request, or failed.
var ErrDenied = &access.Fault{
	Status: http.StatusUnprocessableEntity, Code: "FY-DEPLOY-003", Message: "an admission module denied the request",
	Hint: "change the request, or ask the fleet's operator; list the live modules with: forgeyard deploy status",
}

const (
	maxReason = 1024 // the maximum length, in bytes, of a module's message that is shown to a caller
	maxTries  = 3    // the maximum number of attempts for a request while the live revision keeps changing
)

// Meter records metrics of module calls and delayed requests.
type Meter interface {
	Called(module string, took time.Duration, err error)
	Held()
}

// Modules makes admission decisions by calling the policy modules that are live on this node.
type Modules struct {
	Node  *participant.Node
	Meter Meter
}

type pinKey struct{}

// pinned calls f with the live revision of the policy modules. If another revision goes live meanwhile, PostgreSQL refuses
// f's write, and pinned calls f again with the new modules. A nested call uses the same modules as the outer call.
func (m Modules) pinned(ctx context.Context, prefix string, f func(context.Context, *participant.Generation) error) error {
	if g, ok := ctx.Value(pinKey{}).(*participant.Generation); ok {
		return f(ctx, g)
	}
	for range maxTries {
		g, held, err := m.Node.Acquire(ctx, prefix)
		if held {
			m.Meter.Held()
		}
		if err != nil {
			return err
		}
		err = func() error {
			defer g.Release()
			return f(context.WithValue(ctx, pinKey{}, g), g)
		}()
		if !errors.Is(err, store.ErrNotAdmitted) {
			return err
		}
		m.Node.Refresh(ctx)
	}
	return store.ErrNotAdmitted
}

// Call runs the named policy module of the live revision.
func (m Modules) Call(ctx context.Context, module string, input []byte) (output []byte, err error) {
	err = m.pinned(ctx, module, func(ctx context.Context, g *participant.Generation) (err error) {
		output, err = g.Call(ctx, module, input)
		return err
	})
	return output, err
}

// call runs a module on a JSON document, and decodes its answer strictly.
func call[Out any](ctx context.Context, m Modules, g *participant.Generation, module string, input []byte) (out Out, err error) {
	began := time.Now()
	defer func() { m.Meter.Called(module, time.Since(began), err) }()
	output, err := g.Call(ctx, module, input)
	if err != nil {
		return out, err
	}
	dec := json.NewDecoder(bytes.NewReader(output))
	dec.DisallowUnknownFields()
	if err = dec.Decode(&out); err == nil && (dec.More() || bytes.TrimSpace(output)[0] != '{') {
		err = errors.New("the module's output is not a single JSON object")
	}
	if err != nil {
		return out, fmt.Errorf("the module's response is invalid: %w", err)
	}
	return out, nil
}

// request mirrors guest.Request, except that Run is a runner.RunSpec instead of a guest.Run. Both have the same JSON encoding.
type request struct {
	Caller    string           `json:"caller"`
	Run       *model.RunSpec   `json:"run,omitempty"`
	Promotion *guest.Promotion `json:"promotion,omitempty"`
}

// admit calls the admission modules in the order of their names, and returns ErrDenied as soon as one denies the request or fails. Each module
// receives the run as the earlier ones have changed it.
func (m Modules) admit(ctx context.Context, g *participant.Generation, r request) error {
	r.Caller = access.CallerOf(ctx).String()
	for _, module := range g.Manifest.Modules {
		if !strings.HasPrefix(module.Name, bundle.AdmissionPrefix) {
			continue
		}
		input, err := json.Marshal(r)
		if err != nil {
			return err
		}
		d, err := call[guest.Decision](ctx, m, g, module.Name, input)
		if err == nil && d.Deny == "" && r.Run != nil {
			err = change(r.Run, d)
		}
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err != nil:
			return ErrDenied.Because("denied because module %s failed: %s", module.Name, store.Text(err.Error(), maxReason)).
				Hinted("the module is faulty; deploy a corrected one, or go back with: forgeyard deploy rollback")
		case d.Deny != "":
			return ErrDenied.Because("denied by %s: %s", module.Name, store.Text(d.Deny, maxReason))
		}
	}
	return nil
}

// change applies an admission module's requested changes to a run, without modifying the run's original slices.
func change(run *model.RunSpec, d guest.Decision) error {
	if d.Queue == "" && len(d.Jobs) == 0 {
		return nil
	}
	if d.Queue != "" {
		run.Queue = d.Queue
	}
	run.Jobs = slices.Clone(run.Jobs)
	for name, c := range d.Jobs {
		i := slices.IndexFunc(run.Jobs, func(j model.JobSpec) bool { return j.Name == name })
		if i < 0 {
			return fmt.Errorf("the policy module tried to change the job %.80q, but the run has no such job", name)
		}
		job := &run.Jobs[i]
		if c.Priority != nil {
			job.Priority = *c.Priority
		}
		if c.Labels != nil {
			job.Labels = c.Labels
		}
		if c.Timeout != "" {
			if err := job.Timeout.UnmarshalText([]byte(c.Timeout)); err != nil {
				return err
			}
		}
	}
	if err := run.Validate(); err != nil {
		return fmt.Errorf("the module's changes make the run invalid: %w", err)
	}
	return nil
}

// AdmitRun implements runner.Admit.
func (m Modules) AdmitRun(ctx context.Context, spec model.RunSpec, store func(admitted model.RunSpec, revision string) error) error {
	return m.pinned(ctx, bundle.AdmissionPrefix, func(ctx context.Context, g *participant.Generation) error {
		admitted := spec
		if err := m.admit(ctx, g, request{Run: &admitted}); err != nil {
			return err
		}
		return store(admitted, string(g.Identity.Revision))
	})
}

// AdmitPromotion asks the admission policy modules whether p is allowed, and returns the revision of the modules that decided.
// It first checks PostgreSQL for newer modules, because its caller would not repeat a decision that outdated modules have made.
func (m Modules) AdmitPromotion(ctx context.Context, p guest.Promotion) (revision string, err error) {
	m.Node.Refresh(ctx)
	err = m.pinned(ctx, bundle.AdmissionPrefix, func(ctx context.Context, g *participant.Generation) error {
		revision = string(g.Identity.Revision)
		return m.admit(ctx, g, request{Promotion: &p})
	})
	return revision, err
}
