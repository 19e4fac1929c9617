// This file has the part of TestOneServerByTheGuide in which CI jobs and a colleague work from another machine.

//go:build hosts

package hosts

import (
	"regexp"
	"strings"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"
)

const (
	// likeABrowser makes a shell trust only the root of the lab's public certificates.
	likeABrowser  = "export SSL_CERT_FILE=/srv/share/visitors.crt SSL_CERT_DIR=/nonexistent\n"
	colleagueAsks = likeABrowser + "forgeyard env status shop/production"
)

// nameConsole gives the console a public name, and checks that the firewall still closes port 7480.
func (s *oneServer) nameConsole() {
	command := s.guide("Work from laptops and CI")
	require.Contains(s.t, s.run(command), "https://"+serverName)
	s.requireHarmless(command)
	s.outside.run("if curl -sk -m 2 https://" + serverName + ":7480/livez; then exit 1; fi")
}

// renameConsole changes the console's domain name. It follows the advice that is printed after a restore onto a server with a different name.
func (s *oneServer) renameConsole(restoreOutput string) {
	require.Contains(s.t, restoreOutput, "settings.ron still names "+serverName)
	s.run("sed -i s/" + serverName + "/" + s.name + "/ fleet/settings.ron; forgeyard fleet apply")
	s.outside.await("curl -sSf -m 20 --cacert /srv/share/visitors.crt https://" + s.name + "/livez")
}

// workAsColleague does a colleague's daily work from another machine. At its end the first version is live.
func (s *oneServer) workAsColleague() {
	steps := s.guide("On the colleague's machine")
	advice := s.run(s.guide("Let a colleague in") + "sudo install -m 644 colleague.token /srv/share")
	require.Contains(s.t, advice, commandsOf(steps)[0])
	does := func(script string) string { return s.outside.run(likeABrowser + script) }
	link := regexp.MustCompile(`https://\S+/console/signin\S+`).FindString(does("cp /srv/share/colleague.token /srv/share/service.yaml .\n" + steps))
	require.True(s.t, strings.HasPrefix(link, "https://"+serverName+"/"), link)
	require.Contains(s.t, does("curl -sSfL -b /dev/null --cacert /srv/share/visitors.crt '"+link+"'"), "shop/production")

	s.root(outside, s.build("colleague")+"podman save -q -o /srv/share/colleague.tar localhost/shop:ci; chmod 644 /srv/share/colleague.tar")
	does("forgeyard ship shop/production --image /srv/share/colleague.tar")
	require.Equal(s.t, "colleague\n", s.outside.run(visit+"/up"))
	require.Equal(s.t, "42\n", does("echo 'echo $((6 * 7))' | forgeyard env exec -i shop/production -- sh 2>/dev/null"))
	does("forgeyard env logs shop/production\nforgeyard env rollback shop/production --wait")
	require.Equal(s.t, "first\n", s.outside.run(visit+"/up"))
	does("forgeyard env var set shop/production LOG_LEVEL=debug\nforgeyard env exec shop/production -- sh -c 'test $LOG_LEVEL = debug'")
	s.outside.refuses(likeABrowser+"forgeyard env exec db/production -- true", "FY-AUTH-006")
}

// githubJob and gitlabJob read the CI job that the guide's recipe generates, and return the commands after its build
// step. The job connects to the given daemons on port 7480. If none are given, it uses the console's public name.
func (s *oneServer) githubJob(daemons ...string) string {
	var workflow struct {
		Jobs map[string]struct {
			Steps []struct {
				Run string
				Env map[string]string
			}
		}
	}
	require.NoError(s.t, yaml.Unmarshal(s.jobFile("GitHub Actions", ".github/workflows/ship.yml", daemons), &workflow))
	step := workflow.Jobs["ship"].Steps[2]
	return jobVariables(step.Env["FORGEYARD_ENDPOINTS"], daemons) + step.Run
}

func (s *oneServer) gitlabJob(daemons ...string) string {
	var jobs map[string]struct {
		Variables map[string]string
		Script    []string
	}
	require.NoError(s.t, yaml.Unmarshal(s.jobFile("GitLab CI", ".gitlab-ci.yml", daemons), &jobs))
	return jobVariables(jobs["ship"].Variables["FORGEYARD_ENDPOINTS"], daemons) + strings.Join(jobs["ship"].Script[1:], "\n")
}

// jobVariables exports the CI job's environment variables: its own addresses, and the values that the first server has issued.
func jobVariables(endpoints string, daemons []string) string {
	variables := "export FORGEYARD_ENDPOINTS=" + endpoints + " FORGEYARD_TOKEN=$(cat /srv/share/shop-ci.token)\n"
	if len(daemons) > 0 {
		return variables + "export FORGEYARD_CA_BASE64=$(base64 -w0 /srv/share/api-ca.crt)\n"
	}
	return variables + likeABrowser + "export CURL_CA_BUNDLE=$SSL_CERT_FILE\n"
}

func (s *oneServer) jobFile(heading, file string, daemons []string) []byte {
	recipe := s.manual("ci", heading, "sh")
	if len(daemons) > 0 {
		recipe = strings.Replace(recipe, "--console "+serverName, "--server "+strings.Join(daemons, " --server "), 1)
	}
	return []byte(s.root(outside, "cd $(mktemp -d); {\n"+recipe+"} >/dev/null; cat "+file))
}

// runJob builds a version, and ships it with a job's script.
func (s *oneServer) runJob(version, script string) {
	s.root(outside, s.build(version))
	s.ship(script)
	require.Equal(s.t, version+"\n", s.outside.run(visit+"/up"))
}

// ship runs a CI job whose image has already been built.
func (s *oneServer) ship(script string) {
	s.t.Log(s.root(outside, "cd $(mktemp -d); cp /srv/share/service.yaml .\n"+script))
}
