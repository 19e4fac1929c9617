// This file calls the daemons' API.

package installer

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// call sends an API request to the daemons on the given hosts, one after another, with the admin certificate from the fleet's folder.
func call[T any](ctx context.Context, in Installer, hosts []string, method func(API, context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return callWithoutTimeout(ctx, in, hosts, method)
}

// callWithoutTimeout is like call, but has no time limit.
func callWithoutTimeout[T any](ctx context.Context, in Installer, hosts []string, method func(API, context.Context) (T, error)) (answer T, err error) {
	c, err := in.Dial(in.Folder, hosts)
	if err != nil {
		return answer, err
	}
	defer c.Close()
	return method(c, ctx)
}

// call1 calls an API method that takes one argument, on whichever daemon responds.
func call1[A, T any](ctx context.Context, in Installer, method func(API, context.Context, A) (T, error), arg A) (T, error) {
	return call(ctx, in, in.Folder.Hosts, func(c API, ctx context.Context) (T, error) { return method(c, ctx, arg) })
}

func isMissing(err error) bool {
	var refused *client.Error
	return errors.As(err, &refused) && refused.Problem.Code == "FY-API-002"
}

// poll calls the function try until it succeeds or reports a final error, or until limit has passed. It returns the last error.
func poll(ctx context.Context, limit time.Duration, try func() (final bool, err error)) error {
	for deadline := time.Now().Add(limit); ; {
		if final, err := try(); err == nil || final || time.Now().After(deadline) {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pollEvery):
		}
	}
}

// member fetches the member list from the given daemons, and returns the row of the daemon on one
// machine. The row's Node is zero if that daemon is not a member.
func (in Installer) member(ctx context.Context, host string, asked []string) (row health.MemberRow, all []health.MemberRow, err error) {
	subject, err := in.Folder.Certificates().Subject(host, setup.Daemon)
	if err != nil {
		return row, nil, err
	}
	list, err := call(ctx, in, asked, API.Members)
	all = slices.DeleteFunc(list.Members, func(m health.MemberRow) bool { return m.State == fsm.Removed })
	if i := slices.IndexFunc(all, func(m health.MemberRow) bool { return m.Node.String() == subject.ID }); i >= 0 {
		row = all[i]
	}
	return row, all, err
}

func countVoters(members []health.MemberRow) int {
	return len(slices.DeleteFunc(slices.Clone(members), func(m health.MemberRow) bool { return m.Role != fsm.Voter }))
}

// label returns the name under which the daemons know a host.
func (in Installer) label(host string) string { return setup.Label(in.Folder.NameOf(host)) }

// link returns the daemons' record of a deploy host, or the zero Host if it has never connected.
func (in Installer) link(ctx context.Context, label string) (service.Host, error) {
	list, err := call(ctx, in, in.Folder.Hosts, API.Hosts)
	if i := slices.IndexFunc(list.Hosts, func(h service.Host) bool { return h.Name == label }); i >= 0 {
		return list.Hosts[i], nil
	}
	return service.Host{}, err
}
