// Package guest turns a Go function into a Forgeyard module. Register the function in init, because
// a module's main never runs:
//
//	func init() {
//		guest.Admission(func(r guest.Request) guest.Decision {
//			if r.Run != nil && r.Run.Queue == "frozen" {
//				return guest.Decision{Deny: "the queue is frozen"}
//			}
//			return guest.Decision{}
//		})
//	}
//
//	func main() {}
//
// `forgeyard deploy build` compiles it. A module has no files, network, environment or real clock.
// It must keep no state between calls: the host runs several instances and replaces them at any time.
package guest

import (
	"bytes"
	"encoding/json"
)

// Request asks an admission module about a run or a promotion. Exactly one of the two is set.
type Request struct {
	Caller    string     `json:"caller"` // as in audit records, such as "token:ci"
	Run       *Run       `json:"run,omitempty"`
	Promotion *Promotion `json:"promotion,omitempty"`
}

// Promotion is a request to move a release to a channel.
type Promotion struct {
	Project  string `json:"project"`
	Version  string `json:"version"`
	Channel  string `json:"channel"`
	Previous string `json:"previous,omitempty"` // the channel's current version
	Action   string `json:"action,omitempty"`   // promote, retry or rollback
	Global   bool   `json:"global,omitempty"`   // whether the channel is a global one
	Run      string `json:"run,omitempty"`      // id of the run that built the release, if one did
}

// Decision is the response of an admission module. The zero Decision admits the request unchanged.
type Decision struct {
	Deny  string               `json:"deny,omitempty"`  // if set, rejects the request; the text is shown to the caller
	Queue string               `json:"queue,omitempty"` // moves the run to this queue
	Jobs  map[string]JobChange `json:"jobs,omitempty"`  // by job name
}

// JobChange replaces settings of one job. Zero fields change nothing.
type JobChange struct {
	Priority *int     `json:"priority,omitempty"`
	Labels   []string `json:"labels,omitzero"`   // the whole new list; an empty, non-nil list removes all
	Timeout  string   `json:"timeout,omitempty"` // such as "30m"
}

// Run is a run specification, in the format of the body of POST /v1/runs. Defaults are filled in before a policy module receives it for admission.
type Run struct {
	Name   string `json:"name"`
	Queue  string `json:"queue,omitempty"`
	Source string `json:"source,omitempty"`
	Jobs   []Job  `json:"jobs"`

	Concurrency *Concurrency `json:"concurrency,omitempty"`
}

// Concurrency lets only one Run of a group run at a time.
type Concurrency struct {
	Group  string `json:"group"`
	Cancel bool   `json:"cancel,omitempty"` // whether this run cancels the earlier runs of its group
}

// Job is one job of a Run.
type Job struct {
	Name         string            `json:"name"`
	Steps        []Step            `json:"steps"`
	Env          map[string]string `json:"env,omitempty"`
	Secrets      []string          `json:"secrets,omitempty"` // names of variables whose values the agent holds
	Labels       []string          `json:"labels,omitempty"`
	Needs        []string          `json:"needs,omitempty"`
	Outputs      []Output          `json:"outputs,omitempty"`
	Priority     int               `json:"priority,omitempty"`
	Timeout      string            `json:"timeout,omitempty"` // as time.ParseDuration reads it
	AttemptLimit int               `json:"attempt_limit,omitempty"`
	Retries      int               `json:"retries,omitempty"`
	After        []string          `json:"after,omitempty"` // jobs to wait for, like Needs, but without receiving their outputs
	When         string            `json:"when,omitempty"`  // "always" or "failure"
	AllowFailure bool              `json:"allow_failure,omitempty"`
	Cache        []string          `json:"cache,omitempty"`
	Image        string            `json:"image,omitempty"`

	Services map[string]Service `json:"services,omitempty"`
}

// Service is a container that runs beside the steps of a Job.
type Service struct {
	Image string            `json:"image"`
	Port  int               `json:"port"`
	Env   map[string]string `json:"env,omitempty"`
	Argv  []string          `json:"argv,omitempty"`
}

// Step is one command of a Job. Admission modules see a script as the Argv /bin/sh, -ec, SCRIPT.
type Step struct {
	Name string   `json:"name,omitempty"`
	Argv []string `json:"argv"`
	Run  string   `json:"run,omitempty"` // a script, which a hook may give instead of Argv
}

// Output is a file or directory that is kept after a Job has finished.
type Output struct {
	Name string `json:"name"`
	Path string `json:"path"`
	When string `json:"when,omitempty"` // "always" keeps the output even if the job fails
	// Image means that the output is a container image that the job pushes. Path is then empty, or the same as Name.
	Image bool `json:"image,omitempty"`
}

// Delivery is an authenticated request to POST /v1/hooks/NAME.
type Delivery struct {
	Headers map[string]string `json:"headers,omitempty"` // lower-case names; never credentials
	Body    json.RawMessage   `json:"body,omitempty"`    // up to 25 MiB; for a form, the value of its field "payload"
}

// Response is the response of a hook module.
type Response struct {
	Status  int    `json:"status,omitempty"`  // 200 to 299 or 400 to 499; 0 means 201 for a new run, else 200
	Message string `json:"message,omitempty"` // shown to the sender
	// Run is an optional run to start. It is subject to the admission checks, and is started only once per webhook delivery id.
	Run *Run `json:"run,omitempty"`
}

// handler is the function that the policy module has registered with Admission or Hook. It is a global
// variable, because the exported WebAssembly entry point has no other way to find it.
var handler func(input []byte) []byte

// Admission registers decide as the handler of an `admission.*` module.
func Admission(decide func(Request) Decision) { handler = overJSON(decode[Request], decide) }

// Hook registers respond as the handler of a `hook.*` module.
func Hook(respond func(Delivery) Response) { handler = overJSON(decodeDelivery, respond) }

// Call runs the registered function on a JSON document, as the daemon does. It lets `go test` try a module without WebAssembly.
func Call(input []byte) []byte {
	if handler == nil {
		panic("no function is registered: call guest.Admission or guest.Hook in init")
	}
	return handler(input)
}

// overJSON adapts f to JSON input and output. The adapter panics on invalid JSON, which the daemon reports as a trap with the panic's message.
func overJSON[In, Out any](read func([]byte) (In, error), f func(In) Out) func([]byte) []byte {
	return func(input []byte) []byte {
		in, err := read(input)
		if err != nil {
			panic(err)
		}
		output, err := json.Marshal(f(in))
		if err != nil {
			panic(err)
		}
		return output
	}
}

func decode[In any](input []byte) (in In, err error) {
	err = json.Unmarshal(input, &in)
	return in, err
}

// decodeDelivery decodes a Delivery without scanning or copying its body, which may be large. The daemon has validated the body, and puts it last in the
// JSON.
func decodeDelivery(input []byte) (d Delivery, err error) {
	if rest, ok := bytes.CutPrefix(input, []byte(`{"headers":`)); ok && len(input) > 64<<10 {
		dec := json.NewDecoder(bytes.NewReader(rest))
		if err := dec.Decode(&d.Headers); err != nil {
			return d, err
		}
		if body, ok := bytes.CutPrefix(rest[dec.InputOffset():], []byte(`,"body":`)); ok {
			d.Body = bytes.TrimSuffix(body, []byte("}"))
			return d, nil
		}
	}
	return decode[Delivery](input)
}
