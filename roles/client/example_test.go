// This file contains runnable examples of the client. Small HTTP servers stand in for the daemons.

package client_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/client"
	runner "github.com/forgeyard/forgeyard/roles/runner/model"
)

// The client tries the endpoints in order. The idempotency key makes it safe to send the submission to a second daemon.
func ExampleClient_SubmitRun() {
	unavailable := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Println("the first daemon refuses", r.Header.Get(client.IdempotencyHeader))
		respond(w, http.StatusServiceUnavailable, access.Document{Error: access.Problem{Message: "PostgreSQL is down", Retryable: true}})
	}))
	defer unavailable.Close()
	healthy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Println("the second daemon accepts", r.Header.Get(client.IdempotencyHeader))
		respond(w, http.StatusCreated, runner.RunDocument{Run: runner.Run{Name: "nightly", State: runner.RunRunning}})
	}))
	defer healthy.Close()

	c, err := client.New([]string{unavailable.URL, healthy.URL})
	if err != nil {
		panic(err)
	}
	defer c.Close()
	run, err := c.SubmitRun(context.Background(), "nightly-42", runner.RunSpec{
		Name: "nightly",
		Jobs: []runner.JobSpec{{Name: "test", Argv: []string{"go", "test", "./..."}}},
	})
	if err != nil {
		panic(err)
	}
	fmt.Println(run.Name, "is", run.State)
	// Output:
	// the first daemon refuses nightly-42
	// the second daemon accepts nightly-42
	// nightly is running
}

// A refused call returns an Error. Base decisions on its status or its code, which are stable, and not on its message.
func ExampleError() {
	daemon := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		respond(w, http.StatusConflict, access.Document{Error: access.Problem{Code: "FY-API-020", Message: "the fleet is in maintenance"}})
	}))
	defer daemon.Close()

	c, err := client.New([]string{daemon.URL})
	if err != nil {
		panic(err)
	}
	defer c.Close()
	_, err = c.SubmitRun(context.Background(), "", runner.RunSpec{Jobs: []runner.JobSpec{{Name: "test", Argv: []string{"true"}}}})
	if refusal, ok := errors.AsType[*client.Error](err); ok {
		fmt.Println(refusal.Status, refusal.Problem.Code)
		fmt.Println("outcome unknown:", refusal.Problem.OutcomeUnknown)
	}
	// Output:
	// 409 FY-API-020
	// outcome unknown: false
}

func respond(w http.ResponseWriter, status int, document any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	if err := json.NewEncoder(w).Encode(document); err != nil {
		panic(err)
	}
}
