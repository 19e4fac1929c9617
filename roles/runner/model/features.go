// This file defines the job fields that not every agent supports, and how they travel through a fleet of mixed builds.
//
// An older daemon drops fields that it does not know from an offer, but it passes a job's variables on
// and matches its labels. So such fields travel as reserved variables, and the job asks for a reserved
// label that only capable agents carry.

package model

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// The labels by which agents advertise features.
const (
	FeatureOutputs = "forgeyard:outputs" // glob patterns and `when` in outputs
	FeatureSecrets = "forgeyard:secrets" // the agent has a directory of secrets

	FeatureCaches = "forgeyard:caches"
	// FeatureCacheTimes means that the file times restored with the agent's caches never make a changed
	// file look unchanged. No job requires this label.
	FeatureCacheTimes = "forgeyard:cache-times"
	FeatureContainers = "forgeyard:containers" // the agent has Podman or Docker
	FeatureServices   = "forgeyard:services"   // the agent can start a job's services
	FeatureDocker     = "forgeyard:docker"     // jobs can reach a Docker engine that runs as root; no job requires it
)

var featureLabels = []string{
	FeatureOutputs, FeatureSecrets, FeatureStoredSecrets, FeatureCaches, FeatureCacheTimes, FeatureBases, FeatureContainers, FeatureServices, FeatureDocker,
	FeatureImages,
}

// These reserved environment variables encode extra fields of a job. Each value is a comma-separated list of names. The job's steps do not see them.
const (
	SecretsVariable = "FORGEYARD_JOB_SECRETS"
	alwaysVariable  = "FORGEYARD_JOB_ALWAYS"
)

// These reserved variables have "=" in their names. Every Forgeyard version rejects such a name in
// user input, so a user cannot forge a value even through an older daemon.
const (
	imageVariable         = "=image"
	servicesVariable      = "=services" // the value is the job's service containers, as JSON
	cachesVariable        = "=caches"   // the value has one cache per line
	cacheScopeVariable    = "=cache-scope"
	cacheFallbackVariable = "=cache-fallback"
	jobNameVariable       = "=job-name"
)

// Extras holds job fields that older daemons do not know. They are encoded as reserved environment
// variables, which those daemons pass to the agent unchanged.
type Extras struct {
	Secrets  []string
	Always   []string // names of the outputs that are kept even if the job fails
	Image    string
	Caches   []string
	Services map[string]Service

	StoredSecrets bool // the agent fetches the values of Secrets from its daemon

	CacheScope    string // the namespace, such as a branch, whose caches the job reads and writes; "" means that none are kept
	CacheFallback string // a namespace whose caches the job may copy if its own are empty; it never writes them
	JobName       string // set only for a job that pushes or needs an image
}

// Stored returns the variables and labels with which a normalized job is stored.
func (j JobSpec) Stored() (env map[string]string, labels []string) {
	env, labels = map[string]string{}, slices.Clone(j.Labels)
	maps.Copy(env, j.Env)
	var always []string
	for _, o := range j.Outputs {
		if o.When == Always {
			always = append(always, o.Name)
			env[alwaysVariable] = strings.Join(always, ",")
		}
		if o.When == Always || o.IsPattern() {
			labels = append(labels, FeatureOutputs)
		}
	}
	if len(j.Secrets) > 0 {
		env[SecretsVariable] = strings.Join(j.Secrets, ",")
		if slices.Contains(labels, TrustedLabel) {
			env[storedVariable], labels = "1", append(labels, FeatureStoredSecrets)
		} else {
			labels = append(labels, FeatureSecrets)
		}
	}
	if j.Image != "" {
		env[imageVariable] = j.Image
		labels = append(labels, FeatureContainers)
	}
	if len(j.Services) > 0 {
		text, _ := json.Marshal(j.Services) // The error is ignored, because strings and numbers can always be encoded.
		env[servicesVariable], labels = string(text), append(labels, FeatureServices)
	}
	if len(j.Cache) > 0 {
		env[cachesVariable] = strings.Join(j.Cache, "\n")
		labels = append(labels, FeatureCaches)
	}
	slices.Sort(labels)
	return env, slices.Compact(labels)
}

// SplitExtras splits a job's stored variables into the user's own variables and the reserved ones, which it decodes into Extras. own is a new map.
func SplitExtras(env map[string]string) (own map[string]string, x Extras) {
	own = map[string]string{}
	for name, value := range env {
		switch name {
		case SecretsVariable:
			x.Secrets = strings.Split(value, ",")
		case storedVariable:
			x.StoredSecrets = true
		case alwaysVariable:
			x.Always = strings.Split(value, ",")
		case imageVariable:
			x.Image = value
		case servicesVariable:
			_ = json.Unmarshal([]byte(value), &x.Services) // The error is ignored, because only the method Stored writes this value.
		case cachesVariable:
			x.Caches = strings.Split(value, "\n")
		case cacheScopeVariable:
			x.CacheScope = value
		case jobNameVariable:
			x.JobName = value
		case cacheFallbackVariable:
			x.CacheFallback = value
		default:
			own[name] = value
		}
	}
	return own, x
}

// SplitFeatures splits a job's stored labels into those that the user gave, and the reserved labels for features, pools and trust.
func SplitFeatures(labels []string) (own, features []string) {
	own = labels[:0:0]
	for _, l := range labels {
		if slices.Contains(featureLabels, l) || strings.HasPrefix(l, "@") {
			features = append(features, l)
		} else {
			own = append(own, l)
		}
	}
	return own, features
}

var secretName = lazyregexp.New(`^[A-Za-z_][A-Za-z0-9_]{0,127}$`)

// ValidSecretName reports whether s is a valid name for a secret. The name is used both for an environment variable and for a file.
func ValidSecretName(s string) bool { return secretName.MatchString(s) }

func (j JobSpec) validateSecrets() error {
	for _, name := range []string{SecretsVariable, alwaysVariable} {
		if _, set := j.Env[name]; set {
			return fmt.Errorf("env: the name %s is reserved", name)
		}
	}
	if len(j.Secrets) > MaxSecrets {
		return fmt.Errorf("secrets: %d entries; the limit is %d", len(j.Secrets), MaxSecrets)
	}
	for i, name := range j.Secrets {
		if !ValidSecretName(name) { // The error omits the name, which may be the secret itself.
			return fmt.Errorf("secrets[%d]: give only a name, such as NPM_TOKEN; store the value with forgeyard secret set, or in the agent's --secrets-dir", i)
		}
		if _, set := j.Env[name]; set {
			return fmt.Errorf("secrets[%d]: %s is also set under `env`", i, name)
		}
	}
	return nil
}
