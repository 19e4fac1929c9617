// This file decides which settings a staging copy inherits from its original environment, and which ones it gets anew.

package recipe

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// StagingRequest has the arguments of the staging recipe.
type StagingRequest struct {
	// Environment is the name of the application's staging environment.
	Environment string
	// From lists the environment files to copy, starting with the application's. The files of its
	// dependencies (`uses`) need to be listed only if they are in a different directory.
	From []string
	// Domain is "" for a staging copy that listens only on loopback.
	Domain string
	Shared []string
	// Labels, if not empty, are the host labels that each staging copy uses instead of the original environment's.
	Labels []string
}

// environmentCopy holds the values for the settings file of a staging environment that is copied from
// another environment. A setting is copied only if the file's template includes it.
type environmentCopy struct {
	copyName
	Name           string
	Original       EnvironmentFile
	IsApplication  bool
	Kind           serverKind
	Labels         []string
	Domain, Listen string
	Uses, Env      map[string]string
	// Withheld names the variables of the original environment that were not copied into Env.
	Withheld []string
	// secrets lists the secrets that the service file uses, and urls those that a refill generates from the used servers.
	secrets, urls []string
}

type stagingPlanner struct {
	in         StagingRequest
	given      Neighbours
	neighbours Neighbours
	copyOf     map[string]*environmentCopy
	ports      map[int]bool
	result     Staging
}

// NewStaging reads the files of the original environments, and plans a staging copy of each. An error names the first invalid flag or file.
func NewStaging(in StagingRequest) (Staging, error) {
	p := stagingPlanner{in: in, copyOf: map[string]*environmentCopy{}, ports: map[int]bool{}, result: Staging{Shared: in.Shared}}
	if err := checkEnvironment("ENV", in.Environment); err != nil {
		return Staging{}, err
	}
	if err := p.readFiles(); err != nil {
		return Staging{}, err
	}
	if err := p.check(); err != nil {
		return Staging{}, err
	}
	// The error is ignored, because the service file is needed only to list the secrets' names in advance.
	// A refill gets them from the fleet anyway.
	service, _ := p.given[0].service()
	_, err := p.addCopy(p.given[0], service)
	return p.result, err
}

func (p *stagingPlanner) readFiles() error {
	if len(p.in.From) == 0 {
		return errors.New("--from: name the application's environment file; forgeyard env settings ENV prints one")
	}
	for _, name := range p.in.From {
		file, err := readEnvironment(name)
		if err != nil {
			return fmt.Errorf("--from: %w", err)
		}
		p.given = append(p.given, file)
	}
	p.neighbours = FindNeighbours(filepath.Dir(p.in.From[0]), ".")
	for _, file := range slices.Concat(p.given, p.neighbours) {
		p.ports[portOf(file.Listen)] = true
	}
	return nil
}

func (p *stagingPlanner) check() error {
	original := p.given[0]
	isDomain := func(domain string) bool { return strings.EqualFold(domain, strings.TrimSuffix(p.in.Domain, ".")) }
	switch {
	case original.CopyOf != "":
		return fmt.Errorf("--from: %s is a copy itself; name the environment file of its original, %s", original.Name, original.CopyOf)
	case path.Dir(p.in.Environment) != original.Project():
		return fmt.Errorf("the argument ENV must be in the project %s, because the staging copy runs that project's releases; write it like %[1]s/staging",
			original.Project())
	case slices.ContainsFunc(original.Domains, isDomain):
		return fmt.Errorf("--domain: %s belongs to %s; the staging copy needs a domain of its own", p.in.Domain, original.Name)
	}
	return checkShared(p.in.Shared)
}

func checkShared(names []string) error {
	for _, name := range names {
		if !runs.ValidSecretName(name) { // The error does not quote the name, because the user may have passed a secret's value by mistake.
			return errors.New("--share: give only the names of secrets, like SECRET_KEY_BASE")
		}
		if name == postgresKind.variable || name == redisKind.variable {
			return fmt.Errorf("--share: %s would let the staging copy write into production's data", name)
		}
	}
	return nil
}

// nameOfCopy returns the name of an environment's staging copy. For example, db/production becomes db/staging, and db/reports becomes db/staging-reports.
func (p *stagingPlanner) nameOfCopy(original string) string {
	name := path.Dir(original) + "/" + path.Base(p.in.Environment)
	if path.Base(original) != path.Base(p.given[0].Name) {
		name += "-" + path.Base(original)
	}
	return name
}

// addCopy plans the staging copy of an environment, after those of the environments that it uses.
func (p *stagingPlanner) addCopy(original EnvironmentFile, service model.Service) (*environmentCopy, error) {
	c := &environmentCopy{
		Name: p.nameOfCopy(original.Name), Original: original, IsApplication: original.Name == p.given[0].Name, Labels: original.Hosts,
		Uses: map[string]string{}, Env: map[string]string{}, secrets: service.Secrets,
	}
	c.copyName, p.copyOf[original.Name] = copyName(c.Name), c
	for _, file := range slices.Concat(p.given, p.neighbours).named(c.Name) {
		if file.CopyOf != original.Name {
			return nil, fmt.Errorf("ENV: %s describes %s, which is not a copy of %s; give the copy another name", file.Path, c.Name, original.Name)
		}
	}
	if !c.IsApplication {
		c.Kind = kindOf(service.Secrets)
	}
	if len(p.in.Labels) > 0 {
		c.Labels = p.in.Labels
	}
	c.copyVariables()
	if original.External != nil { // The copy is a server of its own, and needs no way to production's.
		c.Original.Uses, c.Original.Listen = nil, net.JoinHostPort(model.PrivateAddress, "5432")
		c.Env["POSTGRES_INITDB_ARGS"] = strings.TrimSpace(c.Env["POSTGRES_INITDB_ARGS"] + " --auth-host=scram-sha-256")
	}
	p.chooseAddress(c)
	if err := p.addUsed(c); err != nil {
		return nil, err
	}
	p.result.Copies = append(p.result.Copies, c)
	_, err := c.settingsFile()
	return c, err
}

// copyVariables copies only harmless variables to the staging environment.
func (c *environmentCopy) copyVariables() {
	for _, name := range slices.Sorted(maps.Keys(c.Original.Env)) {
		value := c.Original.Env[name]
		if model.IsHarmlessVariable(name, value) || c.Kind == postgresKind && model.IsPostgresSetting(name) {
			c.Env[name] = value
		} else {
			c.Withheld = append(c.Withheld, name)
		}
	}
}

// portOf returns the port of a `listen` setting, or 0 if the setting is empty.
func portOf(listen string) int {
	_, port, _ := net.SplitHostPort(listen)
	n, _ := strconv.Atoi(port)
	return n
}

// chooseAddress chooses the staging copy's port. It keeps the port if one was chosen before. Otherwise
// it searches upwards from the original environment's port for one that no environment file uses.
func (p *stagingPlanner) chooseAddress(c *environmentCopy) {
	host, port := model.PrivateAddress, portOf(c.Original.Listen)
	if c.IsApplication {
		if c.Domain = p.in.Domain; c.Domain != "" {
			return
		}
		host, port = "127.0.0.1", cmp.Or(port, 8080)
	}
	for port++; p.ports[port]; {
		port++
	}
	if earlier := p.neighbours.named(c.Name); len(earlier) > 0 {
		port = cmp.Or(portOf(earlier[0].Listen), port)
	}
	p.ports[port] = true
	c.Listen = net.JoinHostPort(host, strconv.Itoa(port))
}

func (p *stagingPlanner) addUsed(c *environmentCopy) error {
	for _, host := range slices.Sorted(maps.Keys(c.Original.Uses)) {
		used, err := p.usedCopy(c.Original.Uses[host])
		if err != nil {
			return err
		}
		if used != nil {
			c.Uses[host], c.urls = used.Name, append(c.urls, used.Kind.variable)
		}
	}
	return nil
}

// usedCopy returns the staging copy of an environment that is named under `uses`. It returns nil if that environment is not copied.
func (p *stagingPlanner) usedCopy(name string) (*environmentCopy, error) {
	if c, planned := p.copyOf[name]; planned {
		return c, nil
	}
	files := p.given.named(name)
	if len(files) == 0 {
		files = p.neighbours.named(name)
	}
	if len(files) == 0 { // The recipe for Patroni has a folder for each of its environments.
		files = findNeighbours(2, filepath.Dir(p.in.From[0]), ".").named(name)
	}
	switch {
	case len(files) == 0:
		return nil, fmt.Errorf("no valid environment file for %s was found beside %s or two folders below it; "+
			"name one with a second --from", name, p.in.From[0])
	case len(files) > 1:
		return nil, fmt.Errorf("both %s and %s describe %s; name the right one with a second --from", files[0].Path, files[1].Path, name)
	}
	service, err := files[0].service()
	if err != nil {
		return nil, fmt.Errorf("the service.yaml of %s must be in the same folder as %s: %w", name, files[0].Path, err)
	}
	if filepath.Dir(absolute(files[0].Path)) == filepath.Dir(absolute(p.in.From[0])) && files[0].Service == p.given[0].Service {
		return nil, fmt.Errorf("the environment file %s is in the application's own folder; move that file and its service.yaml into a separate folder",
			files[0].Path)
	}
	if len(service.Volumes) == 0 {
		p.copyOf[name] = nil
		p.result.notCopied = append(p.result.notCopied, name)
		return nil, nil
	}
	return p.addCopy(files[0], service)
}
