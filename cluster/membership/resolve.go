// This file resolves an operator's reference to a member, which is a name, an id or a unique prefix of either.

package membership

import (
	"strings"

	"github.com/forgeyard/forgeyard/fsm"
)

// Resolve finds the member that ref names. An exact ID or name wins. Otherwise ref must be a prefix of
// exactly one member's ID or name, or Resolve returns ErrNoMember.
func Resolve(v fsm.View, ref string) (fsm.Member, error) {
	if ref == "" {
		return fsm.Member{}, ErrNoMember.Because("no member was named")
	}
	exact := func(m fsm.Member) bool { return m.Name == ref || strings.EqualFold(m.Node.String(), ref) }
	prefix := func(m fsm.Member) bool {
		return strings.HasPrefix(m.Name, ref) || strings.HasPrefix(m.Node.String(), strings.ToUpper(ref))
	}
	for _, match := range []func(fsm.Member) bool{exact, prefix} {
		var found []fsm.Member
		for _, m := range v.Members {
			if match(m) {
				found = append(found, m)
			}
		}
		switch len(found) {
		case 0:
			continue
		case 1:
			return found[0], nil
		}
		return fsm.Member{}, ErrNoMember.Because("%q matches %d members, including %s and %s", ref, len(found), found[0].Node, found[1].Node)
	}
	return fsm.Member{}, ErrNoMember.Because("%q matches no member", ref)
}
