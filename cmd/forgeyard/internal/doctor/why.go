// This file explains a role's state by checking each precondition, from the role's grant to its actor, and reporting the first that fails.

package doctor

import (
	"fmt"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/fsm"
)

// FindRole finds the role that ref names: "role/" is optional, case does not matter, and a prefix such as "scheduler" suffices.
func FindRole(s health.ClusterStatus, ref string) (health.RoleRow, error) {
	want := strings.ToLower(strings.TrimPrefix(ref, "role/"))
	var names []string
	var found []health.RoleRow
	for _, r := range s.RoleRows {
		name := r.Name()
		if strings.EqualFold(name, want) || strings.EqualFold(r.Role.String(), want) {
			return r, nil
		}
		begins := func(s string) bool { return want != "" && strings.HasPrefix(strings.ToLower(s), want) }
		names = append(names, name)
		if begins(name) || begins(r.Role.String()) {
			found = append(found, r)
		}
	}
	if len(found) != 1 {
		return health.RoleRow{}, access.ErrNotFound.Because("%.64q does not match exactly one role", ref).Hinted("choose one of %s", strings.Join(names, ", "))
	}
	return found[0], nil
}

// Explain says why a role is or is not active. It checks the quorum, the grant, the epoch, the fence row and the actor, in that order.
func Explain(in Input, row health.RoleRow) diagnosis.Why {
	w := diagnosis.Why{Header: in.Status.Header, Role: row.Role, Active: true, Findings: []health.Finding{}}
	w.Kind, w.Unknown = "RoleWhy", row.Active == health.NotKnown
	for _, link := range []diagnosis.Link{quorumLink(in), grantLink(in, row), epochLink(in, row), fenceLink(in, row), actorLink(row)} {
		if !w.Active {
			link.State, link.Detail = diagnosis.LinkWaiting, "is blocked by the failed step above"
		}
		w.Active = w.Active && link.State != diagnosis.LinkBroken
		w.Chain = append(w.Chain, link)
	}
	if w.Active {
		return w
	}
	for _, f := range Examine(in).Findings() {
		concerns := f.Subject == "" || f.Subject == row.Role.String() || f.Subject == row.OwnerName ||
			row.Owner.IsZero() || w.Chain[0].State == diagnosis.LinkBroken
		if concerns && f.Severity != note && f.Code != health.CodeRoleInactive {
			w.Findings = append(w.Findings, f)
		}
	}
	return w
}

func quorumLink(in Input) diagnosis.Link {
	if s := in.Status; s.Headline == health.NoQuorum || s.Headline == health.Unknown {
		return diagnosis.Link{Name: "quorum", State: diagnosis.LinkBroken, Detail: s.Reasons[0]}
	}
	return diagnosis.Link{Name: "quorum", State: diagnosis.LinkOK, Detail: fmt.Sprintf("%s leads in term %d", in.Status.Leader.Name, in.Status.Term)}
}

func grantLink(in Input, row health.RoleRow) diagnosis.Link {
	switch {
	case row.Owned == health.Yes:
		return diagnosis.Link{Name: "grant", State: diagnosis.LinkOK, Detail: "granted to " + row.OwnerName}
	case in.Status.Maintenance.State == fsm.FullMaintenance:
		return diagnosis.Link{Name: "grant", State: diagnosis.LinkBroken, Detail: "no role is granted during FullMaintenance"}
	case row.Unregistered:
		return diagnosis.Link{
			Name: "grant", State: diagnosis.LinkBroken, Detail: fmt.Sprintf("no reachable node offers it: add %s to the setting roles", row.Role),
		}
	}
	return diagnosis.Link{Name: "grant", State: diagnosis.LinkBroken, Detail: "vacant: " + row.Why}
}

func epochLink(in Input, row health.RoleRow) diagnosis.Link {
	if row.Epoch < in.View.LeaderEpoch.Epoch {
		return diagnosis.Link{Name: "epoch", State: diagnosis.LinkBroken, Detail: fmt.Sprintf(
			"epoch %d is from an earlier leader; the new one has not granted it again yet", row.Epoch)}
	}
	return diagnosis.Link{Name: "epoch", State: diagnosis.LinkOK, Detail: fmt.Sprintf("epoch %d of generation %d is committed", row.Epoch, in.View.Generation)}
}

func fenceLink(in Input, row health.RoleRow) diagnosis.Link {
	const name = "fence row"
	granted, stored := health.Stamp{Generation: in.View.Generation, Epoch: row.Epoch}, in.Database.Epochs[row.Role].Fence
	switch {
	case in.Database.Error != "" && row.Fenced == health.No:
		return diagnosis.Link{Name: name, State: diagnosis.LinkBroken, Detail: row.Why}
	case in.Database.Error != "":
		return diagnosis.Link{Name: name, State: diagnosis.LinkUnknown, Detail: "PostgreSQL did not answer: " + in.Database.Error}
	case stored == granted:
		return diagnosis.Link{Name: name, State: diagnosis.LinkOK, Detail: "PostgreSQL has " + stored.String()}
	case stored == health.Stamp{}:
		return diagnosis.Link{Name: name, State: diagnosis.LinkBroken, Detail: "PostgreSQL has no fence for the role yet: " + row.Why}
	}
	return diagnosis.Link{Name: name, State: diagnosis.LinkBroken, Detail: fmt.Sprintf("PostgreSQL has %s, not %s", stored, granted)}
}

func actorLink(row health.RoleRow) diagnosis.Link {
	if row.Active != health.Yes {
		return diagnosis.Link{Name: "actor", State: diagnosis.LinkBroken, Detail: row.Why}
	}
	detail := fmt.Sprintf("roles/%s/%d runs on %s", row.Role, row.Epoch, row.OwnerName)
	if row.Failure != "" {
		detail += ", but its " + row.Failure
	}
	return diagnosis.Link{Name: "actor", State: diagnosis.LinkOK, Detail: detail}
}
