// Removing a host: from the fleet, from its machine, and from the folder.

package installer

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// forgetWithin is longer than the time after which the fleet counts a silent agent as absent.
const forgetWithin = 45 * time.Second

// link returns a deploy host as the fleet knows it; the zero Host if it has never connected.
func (in Installer) link(ctx context.Context, host string) (service.Host, error) {
	list, err := call(ctx, in, in.Hosts, (*client.Client).Hosts)
	if i := slices.IndexFunc(list.Hosts, func(h service.Host) bool { return h.Name == setup.Label(host) }); i >= 0 {
		return list.Hosts[i], nil
	}
	return service.Host{}, err
}

// Remove takes a host out of the fleet and uninstalls it. A lost host is not contacted.
func (in Installer) Remove(ctx context.Context, host string, lost bool) error {
	roles := in.Installed(host)
	in.Hosts = slices.DeleteFunc(slices.Clone(in.Hosts), func(other string) bool { return other == host })
	if len(roles) == 0 {
		return errBlocked.Because("the fleet has no machine %q", host).Hinted("see fleet.yaml")
	} else if len(in.Hosts) == 0 {
		return errBlocked.Because("%s is the last daemon", host).Hinted("%s. To end the fleet: forgeyard fleet remove --all", recoveryAdvice)
	}
	if !lost {
		if _, err := run(ctx, host, "inspect", nil); err != nil {
			return errBlocked.Because("%s does not answer: %v", host, err).Hinted("if it is gone for good, add --lost")
		}
	}
	unlock, err := in.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	// The checks that can refuse the removal without changing anything come first.
	for _, r := range slices.Backward(roles) {
		if err := in.leave(ctx, host, r, lost); err != nil {
			return err
		}
	}
	if !lost {
		if err := in.uninstall(ctx, host); err != nil {
			return err
		}
	}
	for _, r := range roles {
		if err := in.revoke(ctx, host, r); err != nil && lost { // somebody else may have its key
			return errBlocked.Because("the %s certificate of %s was not revoked, and still admits whoever has its key: %v", r.Kind(), host, err)
		} else if err != nil {
			in.Note("%s: its %s certificate was not revoked: %v", host, r.Kind(), err)
		}
		if r == setup.TrustedAgent {
			if err := in.setTrust(ctx, host, false); err != nil {
				in.Note("%s: its second agent is still trusted: %v", host, err)
			}
		}
		if err := in.forget(ctx, host, r); err != nil {
			in.Note("%s: the fleet still lists it: %v", host, err)
		}
	}
	return in.Forget(host)
}

// leave ends a role's work in the fleet.
func (in Installer) leave(ctx context.Context, host string, r setup.Role, lost bool) error {
	switch {
	case r == setup.DeployHost && !lost:
		link, err := in.link(ctx, host)
		if err == nil && len(link.Environments) > 0 {
			return errBlocked.Because("%s still serves %v", host, link.Environments).
				Hinted("remove its labels with forgeyard host label, so that it stops its services")
		}
		return err
	case r.IsAgent() && !lost:
		_, undrain, err := in.spareAgent(ctx, host, r)
		if err != nil {
			err = errors.Join(err, undrain())
		}
		return err
	case r != setup.Daemon:
		return nil
	}
	in.Note("%s: leaving the cluster", host)
	// Retry, because a daemon that has just died still counts as healthy, and a leader that has just stopped has no successor
	// yet.
	err := poll(ctx, spareWithin, func() (bool, error) {
		row, _, err := in.member(ctx, host, in.Hosts)
		if err == nil && !row.Node.IsZero() {
			id := row.Node.String()
			_, err = call1(ctx, in, (*client.Client).RemoveMember, model.MemberRequest{Node: id, Confirm: id, Force: lost, Reason: "forgeyard fleet remove"})
		}
		return false, err
	})
	if err != nil && lost {
		in.Note("removing a daemon needs a quorum; %s", recoveryAdvice)
	}
	return err
}

func (in Installer) revoke(ctx context.Context, host string, r setup.Role) error {
	request, err := in.Certificates().Revocation(host, r, "forgeyard fleet remove")
	if len(request.Certificates) > 0 {
		_, err = call1(ctx, in, (*client.Client).Revoke, request)
	}
	return err
}

// forget takes an agent or a deploy host off the fleet's lists, once the fleet has noticed that it is gone.
func (in Installer) forget(ctx context.Context, host string, r setup.Role) error {
	return poll(ctx, forgetWithin, func() (_ bool, err error) {
		switch r {
		case setup.Agent, setup.TrustedAgent:
			_, err = call(ctx, in, in.Hosts, func(c *client.Client, ctx context.Context) (runner.AgentDocument, error) {
				return c.RemoveAgent(ctx, r.ID(host), runner.AgentRequest{})
			})
		case setup.DeployHost:
			_, err = call1(ctx, in, (*client.Client).RemoveHost, setup.Label(host))
		}
		if isMissing(err) {
			return true, nil
		}
		return false, err
	})
}

func (in Installer) uninstall(ctx context.Context, host string) error {
	facts, err := in.change(ctx, host, "inspect", nil)
	if err != nil {
		return err
	}
	if !in.owns(host, parseState([]byte(facts))) {
		in.Note("%s: nothing there was installed from this folder under this name, so the machine stays as it is", host)
		return nil
	}
	in.Note("%s: uninstalling", host)
	args := []string{in.Store()}
	for _, r := range in.Installed(host) {
		args = append(args, string(r))
	}
	out, err := in.change(ctx, host, "uninstall", nil, args...)
	if out != "" {
		in.Note("%s: %s", host, out[:len(out)-1])
	}
	return err
}

// RemoveAll uninstalls every host, the daemons last. The database, the artifact store and the folder stay.
func (in Installer) RemoveAll(ctx context.Context) error {
	var err error
	for _, host := range slices.Backward(in.Machines()) {
		err = errors.Join(err, in.uninstall(ctx, host))
	}
	return err
}
