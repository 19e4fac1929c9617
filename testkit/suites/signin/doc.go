// Package signin tests sign-in, sessions and service tokens with real daemons, and Gitea as the provider.
package signin
