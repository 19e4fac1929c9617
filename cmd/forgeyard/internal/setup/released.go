// This file converts a folder written by `forgeyard init` of an older Forgeyard release, which has a configuration for each host and no fleet.yaml.

package setup

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// releasedUnits lists the digests of the systemd units that an older Forgeyard version generated. The digests omit each unit's list of endpoints.
var releasedUnits = []string{
	"2f551468ad7dad1d0a61f551bba5cba89293e373829be4c2cf8535949798ba4a",
	"4f6cdd07f90b3fa6ac95a91758a7608dd8659d65b3a973cf6a3a19e95f76477b",
}

var (
	endpointsLine = regexp.MustCompile(`(?m)--endpoints .* \\$`)
	seedsList     = regexp.MustCompile(`seeds:\s*\[[^\]]*\]`)
)

// convertReleased upgrades a fleet folder from a Forgeyard version that had no fleet.yaml. It writes only two files: settings.ron, from the first
// daemon's configuration, and then fleet.yaml. Any per-machine file that was edited after `forgeyard init` is kept as an override for that machine.
func convertReleased(dir string) error {
	if exists(descriptionFile(dir)) || !exists(filepath.Join(dir, "hosts")) {
		return nil
	}
	f := Fleet{Dir: dir}
	folders, err := os.ReadDir(filepath.Join(dir, "hosts"))
	if err != nil {
		return err
	}
	for _, folder := range folders {
		for _, r := range f.Installed(folder.Name()) {
			list := map[Role]*[]string{Daemon: &f.Hosts, Agent: &f.Agents, TrustedAgent: &f.TrustedAgents, DeployHost: &f.DeployHosts}[r]
			*list = append(*list, folder.Name())
		}
	}
	if len(f.Hosts) == 0 {
		return nil
	}
	// The order of the daemons decides which of them vote. In an old fleet folder, only the file `env` records that order.
	env, _ := os.ReadFile(filepath.Join(dir, "env"))
	place := func(host string) int { return strings.Index(string(env), "//"+bracketed(host)+":") }
	slices.SortStableFunc(f.Hosts, func(a, b string) int { return cmp.Compare(uint(place(a)), uint(place(b))) })
	settings, err := f.HostFiles().withPlaceholders(f.Hosts[0])
	if err != nil {
		return err
	}
	for _, host := range f.Machines() {
		err = errors.Join(err, f.HostFiles().recordReleased(host, settings))
	}
	if err := errors.Join(err, create(settingsFile(dir), []byte(settings))); err != nil {
		return err
	}
	return f.Describe()
}

// withPlaceholders reads the daemon configuration of one machine, and replaces the machine-specific values with placeholders such as ${HOST}.
func (h HostFiles) withPlaceholders(host string) (string, error) {
	text, err := os.ReadFile(filepath.Join(h.fleet.HostDir(host), "daemon", "forgeyard.ron"))
	p := h.page(host)
	return strings.NewReplacer(
		`node_id: "`+p.Label+`"`, `node_id: "${NAME}"`, `listen: "`+bracketed(p.Listen)+":", `listen: "${LISTEN}:`,
		`advertise: "`+bracketed(host)+":", `advertise: "${HOST}:`, `hosts: ["`+host+`"]`, `hosts: ["${HOST}"]`,
	).Replace(seedsList.ReplaceAllLiteralString(string(text), "seeds: [${SEEDS}]")), err
}

// recordReleased records the digests of the files that the install script of an older Forgeyard version
// put on host. It also records which of those files the operator has left unedited in the fleet folder.
func (h HostFiles) recordReleased(host, settings string) error {
	installed, generated := Digests{}, Digests{}
	for _, file := range h.standardFiles(host) {
		text, err := os.ReadFile(filepath.Join(h.fleet.HostDir(host), file.Source))
		if err != nil {
			continue // The older Forgeyard version did not have this file.
		}
		installed[file.Path] = Digest(text)
		switch filepath.Ext(file.Source) {
		case ".service":
			if !slices.Contains(releasedUnits, Digest(endpointsLine.ReplaceAllLiteral(text, []byte(`--endpoints \`)))) {
				continue
			}
		case ".ron":
			if own, _ := h.withPlaceholders(host); own != settings {
				continue
			}
		case ".url":
			saved, _ := os.ReadFile(filepath.Join(h.fleet.Dir, "postgres", strings.TrimPrefix(filepath.Base(file.Source), "postgres-")))
			if string(saved) != string(text) {
				continue
			}
		case "":
			if string(text) != string(render("environment", page{})) {
				continue
			}
		}
		generated[file.Source] = Digest(text)
	}
	dir := h.fleet.HostDir(host)
	return errors.Join(installed.write(filepath.Join(dir, releasedFile)), generated.write(filepath.Join(dir, generatedFile)))
}
