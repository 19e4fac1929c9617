// This file implements forgeyard pki init and issue: the cluster's certificate authority, run on the operator's
// machine.

package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

func (a *app) pkiCommand() *cobra.Command {
	c := shell.Group(&cobra.Command{Use: "pki", Short: "Issue, renew and revoke the cluster's certificates"})
	c.AddCommand(a.pkiInitCommand(), a.pkiIssueCommand(), a.pkiRenewCommand(), a.pkiExtendCommand(),
		a.pkiRevokeCommand(), a.pkiRotateCommand(), a.pkiStatusCommand())
	a.backUpFolderAfter(c, "dir", "..")
	return c
}

// Issued is the output of the pki commands.
type Issued struct {
	APIVersion string            `json:"apiVersion"`
	Kind       string            `json:"kind"`
	Cluster    fsm.ClusterID     `json:"cluster_id"`
	Subject    string            `json:"subject"`
	ID         string            `json:"id"`
	Cert       string            `json:"cert"`
	Key        string            `json:"key"`
	CA         string            `json:"ca"`
	Expires    time.Time         `json:"expires"`
	Serial     fsm.CertificateID `json:"serial,omitzero"`
}

func (a *app) pkiInitCommand() *cobra.Command {
	var dir, clusterID string
	c := &cobra.Command{
		Use: "init", Short: "Create the authority of a new cluster", Args: shell.NoArguments,
		Long: "Create the authority of a new cluster: ca.crt and ca.key. The cluster's id is minted here.\n" +
			"Keep ca.key away from the daemons; whoever holds it can join the cluster.",
		Example: "  forgeyard pki init --dir pki",
		RunE: func(*cobra.Command, []string) error {
			var options pki.AuthorityOptions
			if clusterID != "" && options.Cluster.UnmarshalText([]byte(clusterID)) != nil {
				return shell.Usagef("forgeyard cluster status shows it", "--cluster-id: %q is not the id of a cluster", clusterID)
			}
			ca, err := pki.NewAuthority(dir, options)
			if err != nil {
				return err
			}
			doc := Issued{
				APIVersion: shell.APIVersion, Kind: "Authority", Cluster: ca.Cluster(), Subject: "forgeyard://" + ca.Cluster().String(),
				ID: ca.Cluster().String(), Cert: filepath.Join(dir, pki.CAFile), Key: filepath.Join(dir, pki.CAKeyFile),
				CA: filepath.Join(dir, pki.CAFile), Expires: time.Now().Add(pki.AuthorityLifetime).UTC().Truncate(time.Second),
			}
			return a.Print(shell.Result{Doc: doc, Names: []string{"cluster/" + doc.ID}, Draw: func(p *shell.Painter) {
				p.Line("created the authority of cluster %s", doc.ID)
				p.Line("  %s   give it to every node and agent", doc.Cert)
				p.Line("  %s   keep it offline: whoever holds it can join the cluster", doc.Key)
				p.Line("next: forgeyard pki issue node node-a --dir %s", dir)
			}})
		},
	}
	c.Flags().StringVar(&dir, "dir", "pki", "directory of the authority")
	c.Flags().StringVar(&clusterID, "cluster-id", "", "`id` of a standalone daemon's cluster, which has had no authority so far")
	return c
}

func (a *app) pkiIssueCommand() *cobra.Command {
	var dir, out, id string
	var days int
	var hosts []string
	c := &cobra.Command{
		Use: "issue node|agent|host|admin NAME", Short: "Issue a certificate for a node, agent, host, admin or the API",
		Args: func(c *cobra.Command, given []string) error {
			if len(given) == 1 && given[0] == "api" {
				return nil
			}
			return shell.Args(2, 2, "node|agent|host|admin NAME")(c, given)
		},
		Long: "Issue a certificate. For a node the permanent node id is minted here and NAME only names the files,\n" +
			"unless --id gives the id of a node that gets a new certificate. For the others NAME is the id.\n" +
			"issue api --host NAME makes a server certificate that curl, Prometheus and browsers can verify.",
		Example: "  forgeyard pki issue node node-a --out /var/lib/forgeyard/identity\n  forgeyard pki " +
			"issue agent agent-1\n  forgeyard pki issue host web-1\n  forgeyard pki issue api --host ci.example.org --host 10.0.0.11",
		RunE: func(c *cobra.Command, names []string) error {
			validity, err := validFor(days)
			if err != nil {
				return err
			}
			if out == "" {
				out = filepath.Join(dir, names[len(names)-1])
			}
			if names[0] == "api" {
				return a.issueAPI(dir, out, hosts, validity)
			}
			if len(hosts) > 0 {
				return shell.Usagef("leave it out", "--host is for: forgeyard pki issue api")
			}
			doc, err := a.issue(c.Context(), dir, out, names[0], names[1], id, validity)
			if err != nil {
				return err
			}
			return a.Print(shell.Result{Doc: doc, Names: []string{names[0] + "/" + doc.ID}, Draw: func(p *shell.Painter) { drawIssued(p, doc) }})
		},
	}
	c.Flags().StringVar(&dir, "dir", "pki", "directory of the authority")
	c.Flags().StringVar(&out, "out", "", "directory to write to (default DIR/NAME)")
	c.Flags().StringVar(&id, "id", "", "id of an existing node, when it gets a new certificate")
	c.Flags().StringSliceVar(&hosts, "host", nil, "for api: a host `name` or IP address; repeat it for more")
	c.Flags().IntVar(&days, "days", 365, "days until it expires")
	return c
}

func (a *app) issue(ctx context.Context, dir, out, kind, name, id string, validity pki.Validity) (Issued, error) {
	ca, err := shell.UntilInterrupted(ctx, func() (*pki.Authority, error) { return pki.LoadAuthority(dir) })
	if err != nil {
		return Issued{}, err
	}
	subject := pki.Subject{Cluster: ca.Cluster(), Kind: pki.Kind(kind), ID: name}
	file := kind
	switch subject.Kind {
	case pki.KindNode:
		subject.ID = id
		if id == "" {
			subject.ID = ulid.Make().String()
		}
	case pki.KindAgent, pki.KindHost, pki.KindAdmin:
		if id != "" {
			return Issued{}, shell.Usagef("leave it out", "--id is for nodes; the id of this %s is its name", kind)
		}
	default:
		return Issued{}, shell.Usagef("usage: forgeyard pki issue node|agent|host|admin NAME", "unknown kind of certificate %q", kind)
	}
	if err := subject.Validate(); err != nil {
		return Issued{}, shell.Usagef("", "%s", err.Error())
	}
	issued, err := ca.Issue(subject, validity)
	if err != nil {
		return Issued{}, err
	}
	cert, key, err := issued.Write(out, file)
	if err != nil {
		return Issued{}, err
	}
	caFile := filepath.Join(out, pki.CAFile)
	if err := placeAuthority(caFile, ca.BundlePEM()); err != nil {
		return Issued{}, err
	}
	a.record(issued, dir)
	return Issued{
		APIVersion: shell.APIVersion, Kind: "Certificate", Cluster: ca.Cluster(), Subject: subject.String(), ID: subject.ID,
		Cert: cert, Key: key, CA: caFile, Expires: issued.Certificate.NotAfter.UTC(), Serial: pki.SerialOf(issued.Certificate),
	}, nil
}

// placeAuthority writes the CA certificate next to an issued certificate. It accepts an identical existing file, but never replaces a different one.
func placeAuthority(path string, pem []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, os.ErrExist) {
		have, rerr := textfile.Read(path)
		if rerr != nil {
			return fmt.Errorf("authority certificate: %w", rerr)
		}
		if string(have) != string(pem) {
			return &shell.Refusal{Message: path + " is the certificate of another authority", Hint: "choose another directory with --out"}
		}
		return nil
	}
	if err != nil {
		return fmt.Errorf("authority certificate: %w", err)
	}
	_, err = f.Write(pem)
	return errors.Join(err, f.Close())
}
