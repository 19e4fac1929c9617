// This file calls the daemons' API.

package installer

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// ReadyWithin is how long a restarted process may take to be back in service.
	ReadyWithin = 2 * time.Minute
	// SpareWithin is the timeout for waiting until the cluster can tolerate stopping a daemon. The wait is
	// needed because the previously restarted daemon may still be catching up.
	SpareWithin = 20 * time.Second
	// PollEvery is the pause between two checks of such a wait.
	PollEvery = 250 * time.Millisecond

	callTimeout = 10 * time.Second
)

// Call sends an API request to the daemons on the given hosts, one after another, with the admin certificate from the fleet's folder.
func Call[T any](ctx context.Context, fleet Fleet, hosts []string, method func(API, context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return CallWithoutTimeout(ctx, fleet, hosts, method)
}

// CallWithoutTimeout is like Call, but has no time limit.
func CallWithoutTimeout[T any](ctx context.Context, fleet Fleet, hosts []string, method func(API, context.Context) (T, error)) (answer T, err error) {
	c, err := fleet.Dial(fleet.Folder, hosts)
	if err != nil {
		return answer, err
	}
	defer c.Close()
	return method(c, ctx)
}

// Call1 calls an API method that takes one argument, on whichever daemon responds.
func Call1[A, T any](ctx context.Context, fleet Fleet, method func(API, context.Context, A) (T, error), arg A) (T, error) {
	return Call(ctx, fleet, fleet.Folder.Hosts, func(c API, ctx context.Context) (T, error) { return method(c, ctx, arg) })
}

// IsMissing reports whether the daemons have answered that they know no such object or route.
func IsMissing(err error) bool {
	var refused *client.Error
	return errors.As(err, &refused) && refused.Problem.Code == "FY-API-002"
}

// Member fetches the member list from the given daemons, and returns the row of the daemon on one
// machine. The row's Node is zero if that daemon is not a member.
func (fleet Fleet) Member(ctx context.Context, host string, asked []string) (row health.MemberRow, all []health.MemberRow, err error) {
	subject, err := fleet.Folder.Certificates().Subject(host, setup.Daemon)
	if err != nil {
		return row, nil, err
	}
	list, err := Call(ctx, fleet, asked, API.Members)
	all = slices.DeleteFunc(list.Members, func(m health.MemberRow) bool { return m.State == fsm.Removed })
	if i := slices.IndexFunc(all, func(m health.MemberRow) bool { return m.Node.String() == subject.ID }); i >= 0 {
		row = all[i]
	}
	return row, all, err
}

// CountVoters returns the number of voters among members.
func CountVoters(members []health.MemberRow) int {
	return len(slices.DeleteFunc(slices.Clone(members), func(m health.MemberRow) bool { return m.Role != fsm.Voter }))
}

// HostName returns the name under which the daemons know a host.
func (fleet Fleet) HostName(host string) string { return setup.Label(fleet.Folder.NameOf(host)) }

// Link returns the daemons' record of a deploy host, or the zero Host if it has never connected.
func (fleet Fleet) Link(ctx context.Context, label string) (service.Host, error) {
	list, err := Call(ctx, fleet, fleet.Folder.Hosts, API.Hosts)
	if i := slices.IndexFunc(list.Hosts, func(h service.Host) bool { return h.Name == label }); i >= 0 {
		return list.Hosts[i], nil
	}
	return service.Host{}, err
}

// Session is a connection to the daemons, for the steps that change environments.
type Session struct {
	envops.Fleet
	API API
}

// WithSession connects to the daemons for as long as use runs.
func (fleet Fleet) WithSession(use func(Session) error) error {
	api, err := fleet.Dial(fleet.Folder, fleet.Folder.Hosts)
	if err != nil {
		return err
	}
	defer api.Close()
	return use(Session{envops.New(api, fleet.Note), api})
}

// SetClusterMaintenance changes the maintenance state of the whole cluster.
func (s Session) SetClusterMaintenance(ctx context.Context, request model.MaintenanceRequest) error {
	_, err := envops.Ask(ctx, func(ctx context.Context) (model.MaintenanceChange, error) { return s.API.SetMaintenance(ctx, request) })
	return err
}
