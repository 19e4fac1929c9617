// This file implements forgeyard cluster add and promote, which admit a node and make it a voter.

package clustercmd

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

func (a *app) addCommand() *cobra.Command {
	var name, file string
	var observer bool
	var ttl time.Duration
	c := &cobra.Command{
		Use: "add NODE", Short: "Make a join token for a new node", Args: shell.Args(1, 1, "NODE"),
		Long: "Make a join token. NODE is the id that pki issue printed, or the path of the certificate it wrote.\n" +
			"The token is shown once, works once, for this node only, and expires. The node joins as a learner.\n" +
			"On this command --token-file is the older name of --out; give an API token with --api-token-file.",
		Example: "  forgeyard cluster add pki/node-d/node.crt --name node-d\n  forgeyard cluster add pki/node-d/node.crt --out join-token",
		RunE: func(c *cobra.Command, given []string) error {
			node, err := shell.UntilInterrupted(c.Context(), func() (fsm.NodeID, error) { return NodeID(given[0]) })
			if err != nil {
				return err
			}
			if _, err := os.Lstat(file); err == nil && c.Flags().Changed("token-file") {
				return shell.Usagef("give an API token with --api-token-file, and a new file for the join token with --out",
					"%s exists; on cluster add, --token-file names the file to write the join token to", file)
			} else if err == nil {
				return shell.Usagef("delete it, or name a new file with --out", "%s exists, so no token was made", file)
			}
			req := model.AddRequest{Node: node, Name: name, TTL: ttl.String(), Observer: observer}
			added, err := shell.Call1(c.Context(), a.App, (*client.Client).AddMember, req)
			if err != nil {
				return err
			}
			return a.showToken(added, file)
		},
	}
	c.Flags().StringVar(&name, "name", "", "label of the node")
	c.Flags().StringVar(&file, "out", "", "write the join token to this new `file` (0600) instead of showing it")
	c.Flags().StringVar(&file, "token-file", "", "same as --out; it replaces the global flag of this name")
	c.Flags().StringVar(&a.Shown.TokenFile, "api-token-file", "", "`file` with an API token, as the global --token-file elsewhere")
	c.Flags().BoolVar(&observer, "observer", false, "join as an observer, which has no Raft log and no vote, and only serves the API")
	c.Flags().DurationVar(&ttl, "ttl", membership.DefaultTokenTTL, "how long the token is valid, at most "+membership.MaxTokenTTL.String())
	return c
}

// NodeID parses s as a node ID, or reads the ID from the node certificate at the path s.
func NodeID(s string) (fsm.NodeID, error) {
	if id, err := fsm.ParseNodeID(s); err == nil {
		return id, nil
	}
	hint := "give the id that forgeyard pki issue printed, or the path of the node's certificate"
	b, err := textfile.Read(s)
	if err != nil {
		return fsm.NodeID{}, shell.Usagef(hint, "%q is neither a node id nor a readable certificate: %v", s, err)
	}
	block, _ := pem.Decode(b)
	if block == nil {
		return fsm.NodeID{}, shell.Usagef(hint, "%s is not a certificate", s)
	}
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return fsm.NodeID{}, shell.Usagef(hint, "%s is not a certificate", s)
	}
	subject, err := pki.SubjectOf(cert)
	if err != nil {
		return fsm.NodeID{}, err
	}
	id, ok := subject.NodeID()
	if !ok {
		return fsm.NodeID{}, shell.Usagef(hint, "%s is the certificate of an %s, not of a node", s, subject.Kind)
	}
	return id, nil
}

// showToken prints the join token. If a file is given, it writes the token only to that file.
func (a *app) showToken(added model.Added, file string) error {
	where := "TOKEN-FILE"
	if file != "" {
		if err := writeSecret(file, added.Token); err != nil {
			return err
		}
		where, added.Token = file, ""
	}
	return a.Print(shell.Result{Doc: added, Names: []string{"node/" + added.Node.String()}, Draw: func(p *shell.Painter) {
		expires := shell.Span(added.TTLSeconds * 1000)
		if file == "" {
			p.Line("%s", added.Token)
			p.Prose("this token is shown once; it lets node %s join within %s", added.Node.String(), expires)
			p.Line("next, on that node, with the token in a file: forgeyard daemon --join-token-file %s", where)
		} else {
			p.Line("wrote %s; it lets node %s join within %s", file, added.Node.String(), expires)
			p.Line("next, on that node: forgeyard daemon --join-token-file %s", where)
		}
		if !added.Observer {
			p.Line("then: forgeyard cluster promote %s", added.Node.String())
		}
	}})
}

func writeSecret(path, secret string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return fmt.Errorf("token file: %w", err)
	}
	_, err = fmt.Fprintln(f, secret)
	return errors.Join(err, f.Close())
}

func (a *app) promoteCommand() *cobra.Command {
	var yes bool
	c := &cobra.Command{
		Use: "promote NODE", Short: "Make a caught-up learner a voter", Args: shell.Args(1, 1, "NODE"),
		Long: "Make a caught-up learner a voter. NODE is a name, an id or a unique prefix of an id.\n" +
			"Going from one voter to two asks first: with two, losing either stops writes.",
		RunE: func(c *cobra.Command, given []string) error {
			before, err := a.status(c.Context())
			if err != nil {
				return err
			}
			if before.Quorum.VotersTotal == 1 && !isVoter(before, given[0]) {
				err := a.Confirm(c.Context(), yes, "with two voters, losing either one stops all writes; promote a third one soon",
					"Promote "+shell.Clean(given[0])+"?")
				if err != nil {
					return err
				}
			}
			p, err := shell.Call1(c.Context(), a.App, (*client.Client).PromoteMember, model.PromoteRequest{Node: given[0]})
			if err != nil {
				return err
			}
			return a.Print(promoted(p, before))
		},
	}
	c.Flags().BoolVar(&yes, "yes", false, "do not ask")
	return c
}

func isVoter(s health.ClusterStatus, node string) bool {
	for _, m := range s.Members {
		if m.Name == node || m.Node.String() == node {
			return m.Role == fsm.Voter
		}
	}
	return false
}

func promoted(r model.Promoted, before health.ClusterStatus) shell.Result {
	return shell.Result{Doc: r, Names: []string{"member/" + r.Name}, Draw: func(p *shell.Painter) {
		if r.Already {
			p.Line("%s is a voter already; nothing was changed", r.Name)
			return
		}
		p.Line("promoted %s", r.Name)
		p.Table([]shell.Column{{Head: ""}, {Head: "VOTERS"}, {Head: "QUORUM"}, {Head: "CAN LOSE"}}, [][]shell.Cell{
			tolerance("before", before.Quorum.VotersTotal), tolerance("after", r.Voters),
		})
	}}
}

// tolerance returns a table row with the number of voters, the size of their quorum, and how many of them may fail.
func tolerance(label string, voters int) []shell.Cell {
	return shell.Cells(label, fmt.Sprint(voters), fmt.Sprint(voters/2+1), fmt.Sprint((voters-1)/2))
}
