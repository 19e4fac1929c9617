// This file adapts the advice in findings to a fleet that `forgeyard init` created. The usual `forgeyard cluster`
// commands are wrong for such a fleet, because they change the members without updating the fleet folder.

package health

import (
	"net"
	"strings"
)

func (s *ClusterStatus) adviseFleetCommands() {
	for i, f := range s.Findings {
		replacements := []string{"forgeyard cluster add --help", "forgeyard fleet add daemon MACHINE"}
		for _, m := range s.Members {
			if machine, _, err := net.SplitHostPort(string(m.Endpoint)); err == nil && m.Name == f.Subject {
				if f.Code == CodeUnreachable && len(s.Members) > 2 {
					replacements = append(replacements,
						"forgeyard cluster remove --force "+m.Name, "forgeyard fleet replace "+machine)
				}
				replacements = append(replacements,
					"start its daemon with the join token", "install it: forgeyard fleet apply",
					"forgeyard cluster remove --force "+m.Name, "forgeyard fleet remove "+machine+" --lost",
					"forgeyard cluster remove "+m.Name, "forgeyard fleet remove "+machine)
			}
		}
		s.Findings[i].Fix = strings.NewReplacer(replacements...).Replace(f.Fix)
	}
}
