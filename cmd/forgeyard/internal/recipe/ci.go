// This file is the recipe for a job of GitHub Actions or GitLab CI that builds an image and ships it.

package recipe

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"path"
	"regexp"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// CISystem identifies a CI system. Its value is the name of the folder with that system's template.
type CISystem string

// These are the supported CI systems.
const (
	GitHub CISystem = "github"
	GitLab CISystem = "gitlab"
)

// Architecture is a server's CPU architecture, as a GOARCH name.
type Architecture string

// The architectures for which Forgeyard is built.
const (
	AMD64 Architecture = "amd64"
	ARM64 Architecture = "arm64"
)

// runnerSettings holds the YAML line that selects a hosted runner, for each CI system and architecture.
var runnerSettings = map[CISystem]map[Architecture]string{
	GitHub: {AMD64: "runs-on: ubuntu-latest", ARM64: "runs-on: ubuntu-24.04-arm"},
	GitLab: {AMD64: "tags: [saas-linux-small-amd64]", ARM64: "tags: [saas-linux-small-arm64]"},
}

// plainWord matches a word that needs no quotes in a shell, and contains no glob characters.
var plainWord = regexp.MustCompile(`^[\w.][\w./-]*$`)

// CI describes the job.
type CI struct {
	System      CISystem
	Environment string
	// Servers lists the machines on which the fleet's daemons run.
	Servers []string
	// Console is the console's public domain name. A CI job that connects through it needs neither the field Servers nor the fleet's CA certificate.
	Console string
	// Branch is the Git branch that is deployed. For GitLab, "" stands for the default branch.
	Branch string
	// Settings is the path of the environment's settings file in the repository, or "" if the job does not apply one.
	Settings string
	// Authority is the path of the fleet's api-ca.crt, quoted for a shell.
	Authority string
	// Architecture is the servers' CPU architecture. The CI job must use the same architecture, because it
	// builds an image for the servers and runs their forgeyard binary.
	Architecture Architecture
	// Previews writes the jobs for pull requests instead.
	Previews bool
	// Pipeline is the content of the repository's own GitLabFile, or nil.
	Pipeline []byte
}

// Check returns an error that names the flag of the first invalid field.
func (c CI) Check() error {
	switch {
	case (len(c.Servers) == 0) == (c.Console == ""):
		return errors.New("give either --console with the console's public name, or --server with the machine of each daemon")
	case c.Console != "" && (model.CheckDomain(c.Console) != nil || strings.HasPrefix(c.Console, "*")):
		return fmt.Errorf("--console: %.80q must be a domain name in lower case, without a scheme or a port", c.Console)
	case !plainWord.MatchString(c.Branch) && (c.Branch != "" || c.System == GitHub):
		return fmt.Errorf("--branch: %.80q is not the name of one branch", c.Branch)
	case !plainWord.MatchString(c.Settings) && c.Settings != "":
		return fmt.Errorf("--settings: %.80q is not a relative path of letters, digits, dots and hyphens", c.Settings)
	case c.Previews && c.Settings != "":
		return errors.New("--settings: a preview gets its settings from the template, so leave that out")
	case c.Architecture != AMD64 && c.Architecture != ARM64:
		return fmt.Errorf("--arch: %.80q is neither amd64 (x86_64) nor arm64 (aarch64)", c.Architecture)
	}
	for _, server := range c.Servers {
		if pki.CheckHost(server) != nil || strings.HasPrefix(server, "*") {
			return fmt.Errorf("--server: %.80q is not a name or an address without a scheme and a port", server)
		}
	}
	return checkEnvironment("ENV", c.Environment)
}

// Endpoints returns the value of FORGEYARD_ENDPOINTS.
func (c CI) Endpoints() string {
	if c.Console != "" {
		return "https://" + c.Console
	}
	var urls []string
	for _, server := range c.Servers {
		urls = append(urls, "https://"+net.JoinHostPort(server, "7480"))
	}
	return strings.Join(urls, ",")
}

// Image returns the local name of the image that the job builds.
func (c CI) Image() string { return path.Dir(c.Environment) + ":ci" }

// Runner returns the line of the CI job's definition that selects its runner.
func (c CI) Runner() string { return runnerSettings[c.System][c.Architecture] }

func (c CI) otherArchitecture() Architecture {
	if c.Architecture == ARM64 {
		return AMD64
	}
	return ARM64
}

// downloadCLI is the format string of a shell script that downloads the forgeyard binary from the first daemon that responds.
// Its arguments are: (1) a shell line that writes the CA certificate, (2) the curl flag that uses that certificate, (3) an
// alternative CPU architecture, and (4) a CI runner with that architecture. The last two appear only in the error message.
const downloadCLI = `# The CLI comes from the fleet, so the versions match.
%sfor url in $(echo "$FORGEYARD_ENDPOINTS" | tr , " "); do
  curl -sS --fail-with-body --connect-timeout 5 --speed-time 20 --compressed%s --oauth2-bearer "$FORGEYARD_TOKEN" \
    -o forgeyard "$url/v1/cli?arch=$(uname -m)" && break
  grep -s '^{"error"' forgeyard || true; rm -f forgeyard
done
[ -e forgeyard ] || { echo 'No daemon has sent the CLI. If the server is %s, the job ship needs %s'; exit 1; }
chmod +x forgeyard
`

// Download returns the shell script that fetches the CLI.
func (c CI) Download() string {
	other := c.otherArchitecture()
	var writeAuthority string
	if c.Console == "" {
		writeAuthority = `echo "$FORGEYARD_CA_BASE64" | base64 -d >ca.crt` + "\n"
	}
	curlFlag := strings.Replace(c.Trust(), "--ca", "--cacert", 1)
	return fmt.Sprintf(downloadCLI, writeAuthority, curlFlag, other, runnerSettings[c.System][other])
}

// Trust returns the flag with which the CLI trusts the fleet, after a space, or "".
func (c CI) Trust() string {
	if c.Console == "" {
		return " --ca ca.crt"
	}
	return ""
}

// Project returns that of the environment.
func (c CI) Project() string { return path.Dir(c.Environment) }

// Script returns the shell script that the GitHub and the GitLab job run after the build.
func (c CI) Script() string {
	script := c.Download()
	script += "./forgeyard ship " + c.Environment + " --image " + c.Image() + c.Trust() +
		" --timeout 20m"
	if c.Settings != "" {
		script += " --settings " + c.Settings
	}
	return script
}

// gitLabPreviews is the file that a pipeline includes for its previews.
const gitLabPreviews = ".gitlab/preview.yml"

// Files implements Recipe.
func (c CI) Files(fs.FS) ([]File, error) {
	template, paths := string(c.System), map[CISystem]string{GitHub: ".github/workflows/ship.yml", GitLab: GitLabFile}
	if c.Previews {
		template, paths = template+"-previews", map[CISystem]string{
			GitHub: ".github/workflows/preview.yml", GitLab: gitLabPreviews,
		}
	}
	files, err := render(template, c)
	if err != nil {
		return nil, err
	}
	files[0].Path = paths[c.System]
	return files, nil
}

// Next implements Recipe.
func (c CI) Next(dir string) []Step {
	name := path.Dir(c.Environment) + "-ci"
	token := "forgeyard token create " + name + " --ship " + c.Environment + " --ttl 365d"
	if c.Settings != "" {
		token += " --permission env.manage:" + c.Environment
	}
	secret, variable := "the repository's secret", "the repository's variable"
	if c.System == GitLab {
		secret, variable = "the masked and protected variable", "the variable"
	}
	var steps []Step
	stored := "FORGEYARD_TOKEN"
	if c.Previews {
		token, stored = "forgeyard token create "+c.Project()+"-previews --preview "+c.Project()+" --ttl 365d",
			"FORGEYARD_PREVIEW_TOKEN"
		secret = strings.Replace(secret, " and protected", ", but not protected,", 1)
	}
	if c.Previews && c.System == GitLab {
		steps = append(steps, Step{"Add this to " + GitLabFile, []string{"include: " + gitLabPreviews}})
	} else if dir == "." && c.pipelineLacksJob() {
		steps = append(steps, Step{
			GitLabFile + " is your own, and has no job ship. Repeat this command with --dir /tmp/job, and then append the job",
			[]string{"{ echo; cat /tmp/job/" + GitLabFile + "; } >>" + GitLabFile},
		})
	}
	steps = append(steps, Step{
		fmt.Sprintf("The job is for a server of %s. If this prints %s on the server, delete the job and repeat this command with --arch %s",
			c.Architecture, map[Architecture]string{AMD64: "x86_64", ARM64: "aarch64"}[c.otherArchitecture()], c.otherArchitecture()),
		[]string{"uname -m"},
	})
	createToken := "On the server, create a token, and store it as " + secret + " " + stored
	if c.Console != "" {
		return append(steps, Step{createToken + ". Then commit the job", []string{token}})
	}
	return append(steps, Step{createToken, []string{token}},
		Step{"Store this output as " + variable + " FORGEYARD_CA_BASE64, and then commit the job", []string{"base64 -w0 " + c.Authority}})
}
