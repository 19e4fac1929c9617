// Package runapi serves the HTTP routes of runs, logs, artifacts and agents, and owns
// their SQL. Any daemon can serve them; none needs a fence. Start at [API.Routes].
package runapi
