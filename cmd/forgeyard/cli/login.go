// This file implements forgeyard login, logout and session revoke: the commands for users' sign-in sessions.

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/oauth2"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/access/token"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
)

// loginWait is how long a person has to sign in; the daemon allows the same.
const loginWait = 10 * time.Minute

func (a *app) loginCommand() *cobra.Command {
	var paste bool
	c := &cobra.Command{
		Use: "login", Short: "Sign in with a browser, at the fleet's provider", Args: shell.NoArguments,
		Long: "Sign in at the fleet's OpenID Connect provider. For eight hours, commands that name the same endpoints and no other\n" +
			"credential then have the permissions of your groups. The token is kept in ~/.config/forgeyard/logins.",
		Example: "  forgeyard login --endpoint https://ci.example.org:7480 --ca ca.crt\n  forgeyard login --paste",
		RunE:    func(c *cobra.Command, _ []string) error { return a.login(c.Context(), paste) },
	}
	c.Flags().BoolVar(&paste, "paste", false, "the browser is on another machine: paste the code that it shows (the default over SSH)")
	c.PreRun = func(c *cobra.Command, _ []string) {
		paste = paste || !c.Flags().Changed("paste") && a.IO.Getenv("SSH_CONNECTION") != ""
	}
	return c
}

func (a *app) login(ctx context.Context, paste bool) error {
	if len(a.LoginFiles()) == 0 {
		return shell.Usagef("give an http(s) --endpoint, and set HOME",
			"login needs an http(s) endpoint, and a home directory in which to save the login; the administration socket needs no login")
	}
	page, err := shell.Call(ctx, a.App, (*client.Client).LoginPage)
	if err != nil {
		return err
	}
	in := model.LoginRequest{Verifier: oauth2.GenerateVerifier()}
	waiting, cancel := context.WithTimeout(ctx, loginWait)
	defer cancel()
	receive := a.codeFromBrowser
	if paste {
		receive = a.codeFromPerson
	}
	if in.Code, err = receive(waiting, page.URL, oauth2.S256ChallengeFromVerifier(in.Verifier)); errors.Is(err, context.DeadlineExceeded) {
		return &shell.Refusal{Message: "the sign-in was not completed within ten minutes", Hint: "try again; if the browser is on another machine, add --paste"}
	} else if err != nil {
		return err
	}
	doc, err := shell.Call1(ctx, a.App, (*client.Client).Login, in)
	if err == nil {
		err = a.SaveLogin(doc.Token)
	}
	if err != nil {
		return err
	}
	if cmp.Or(a.Shown.TokenFile, a.IO.Getenv("FORGEYARD_TOKEN_FILE"), a.IO.Getenv("FORGEYARD_TOKEN"), a.IO.Getenv("FORGEYARD_CERT")) != "" {
		a.Note("a token or certificate is configured, and commands will use that instead of this login")
	}
	doc.Token = ""
	return a.Print(shell.Result{Doc: doc, Names: []string{"session/" + doc.ID}, Draw: func(p *shell.Painter) {
		p.Line("signed in as %s until %s", doc.Name, shell.Stamp(doc.ExpiresAt))
		p.Prose("permissions: %s", permissionList(doc.Permissions))
	}})
}

func (a *app) showLink(link string) error {
	_, err := fmt.Fprintf(a.IO.Err, "sign in with a browser at:\n%s\n", shell.Clean(link))
	return err
}

func (a *app) codeFromPerson(ctx context.Context, page, challenge string) (string, error) {
	if err := a.showLink(page + "?challenge=" + challenge); err != nil {
		return "", err
	}
	a.Note("then paste the code that the page shows, and press Enter:")
	return shell.UntilInterrupted(ctx, func() (string, error) {
		line, _ := a.ReadLine() // The error is ignored, because the input may end without a newline.
		if line = strings.TrimSpace(line); line == "" {
			return "", &shell.Refusal{Message: "no code was given", Hint: "run forgeyard login again"}
		}
		return line, nil
	})
}

// codeFromBrowser returns the login code. It listens on a loopback port, to which the daemon redirects the browser after sign-in.
func (a *app) codeFromBrowser(ctx context.Context, page, challenge string) (string, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", fmt.Errorf("open a local port for the browser's sign-in redirect: %w", err)
	}
	answers := make(chan url.Values, 1)
	server := &http.Server{ReadHeaderTimeout: 5 * time.Second, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		if q.Get("challenge") != challenge {
			http.NotFound(w, r)
			return
		}
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		fmt.Fprintf(w, "Forgeyard: %s. Close this tab and return to the terminal.\n", cmp.Or(q.Get("message"), "you are signed in"))
		select {
		case answers <- q:
		default:
		}
	})}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(l) }) // The error is ignored, because Serve always returns one after Shutdown.
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		// Also call Close, because a browser may keep an unused connection open, which Shutdown would wait for.
		_, _ = server.Shutdown(ctx), server.Close()
		serving.Wait()
	}()
	link := page + "?challenge=" + challenge + "&port=" + strconv.Itoa(l.Addr().(*net.TCPAddr).Port)
	if err := a.showLink(link); err != nil {
		return "", err
	}
	a.openBrowser(link)
	select {
	case <-ctx.Done():
		return "", ctx.Err()
	case q := <-answers:
		if q.Has("error") {
			return "", &client.Error{
				Status: http.StatusForbidden, Problem: access.Problem{Code: q.Get("error"), Kind: "Request", Message: q.Get("message"), Hint: q.Get("hint")},
			}
		}
		return q.Get("code"), nil
	}
}

// openBrowser tries to open a link. It ignores errors, because the link is printed too.
func (a *app) openBrowser(link string) {
	program := a.IO.Getenv("BROWSER")
	switch {
	case a.NoInput || !strings.HasPrefix(link, "http://") && !strings.HasPrefix(link, "https://"):
		return
	case program != "":
	case a.IO.InTTY && runtime.GOOS == "darwin":
		program = "open"
	case a.IO.InTTY && a.IO.Getenv("DISPLAY")+a.IO.Getenv("WAYLAND_DISPLAY") != "":
		program = "xdg-open"
	default:
		return
	}
	if browser := exec.Command(program, link); browser.Start() == nil {
		_ = browser.Process.Release() // Do not wait for the browser, which may outlive this command.
	}
}

func (a *app) logoutCommand() *cobra.Command {
	return &cobra.Command{
		Use: "logout", Short: "Revoke and delete your login", Args: shell.NoArguments, Example: "  forgeyard logout",
		RunE: func(c *cobra.Command, _ []string) error {
			saved := a.SavedLogin()
			if saved == "" {
				return &shell.Refusal{
					Message: "there is no login for " + strings.Join(a.EndpointNames(), ", "), Hint: "name the endpoints that you gave forgeyard login",
				}
			}
			if !strings.HasPrefix(string(saved), token.LoginPrefix) {
				return a.forgetConnectedToken()
			}
			doc, err := shell.Call1(c.Context(), a.App, (*client.Client).Logout, model.LogoutRequest{Token: string(saved)})
			// A 401 means that the session is already invalid, so treat the logout as successful.
			if refusal := (*client.Error)(nil); errors.As(err, &refusal) && refusal.Status == http.StatusUnauthorized {
				doc, err = model.SessionRevocation{APIVersion: shell.APIVersion, Kind: "SessionRevocation", At: time.Now().UTC()}, nil
			}
			if err := a.ForgetLogin(); err != nil {
				return err
			}
			if err != nil {
				a.Note("the login is deleted here, but it was not revoked: a copy would work until it expires")
				return err
			}
			return a.Print(shell.Result{Doc: doc, Names: []string{"session/" + doc.ID}, Draw: func(p *shell.Painter) { p.Line("signed out") }})
		},
	}
}

// forgetConnectedToken deletes the local copy of the token that `forgeyard connect` saved. The token stays valid, because only an admin can revoke it.
func (a *app) forgetConnectedToken() error {
	if err := a.ForgetLogin(); err != nil {
		return err
	}
	doc := connectionDocument{APIVersion: shell.APIVersion, Kind: "Connection", Address: a.EndpointNames()[0]}
	return a.Print(shell.Result{Doc: doc, Names: []string{doc.Address}, Draw: func(p *shell.Painter) {
		p.Prose("the token is deleted here, but a copy would still work until an admin runs: forgeyard token revoke NAME")
	}})
}

func (a *app) sessionCommand() *cobra.Command {
	var in model.SessionRevokeRequest
	revoke := &cobra.Command{
		Use: "revoke [NAME]", Short: "End a person's sessions in the console and the command line", Args: shell.Args(0, 1, "[NAME]"),
		Long: "End every session that a person has now, or with --id a single one. They can sign in again while the provider has them\n" +
			"in a group. Sessions are not stored, so a name is not checked; see them with: forgeyard audit list --action session.signin",
		Example: "  forgeyard session revoke alice\n  forgeyard session revoke --id 5KQ3ZJ7WOT2XGH4NAVD6BMYRCE",
		RunE: func(c *cobra.Command, args []string) error {
			if in.Name = shell.First(args); (in.Name == "") == (in.ID == "") {
				return shell.Usagef("see: forgeyard session revoke --help", "give either a name or --id")
			}
			doc, err := shell.Call1(c.Context(), a.App, (*client.Client).RevokeSessions, in)
			if err != nil {
				return err
			}
			return a.Print(shell.Result{Doc: doc, Names: []string{"session/" + cmp.Or(doc.ID, doc.Name)}, Draw: func(p *shell.Painter) {
				if doc.ID != "" {
					p.Line("revoked session %s", doc.ID)
					return
				}
				p.Line("revoked every session of %s that began before %s", doc.Name, shell.Stamp(doc.At))
			}})
		},
	}
	revoke.Flags().StringVar(&in.ID, "id", "", "only the session with this id")
	c := shell.Group(&cobra.Command{Use: "session", Short: "Revoke people's sessions"})
	c.AddCommand(revoke)
	return c
}
