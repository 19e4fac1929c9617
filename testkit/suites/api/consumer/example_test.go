// This file uses the client from another module. TestExternalGoClientFollowsALogAcrossAFailover gives it a fleet.

package consumer

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/client"
	runner "github.com/forgeyard/forgeyard/roles/runner/model"
)

// The daemon that serves the log is killed between its two lines.
func Example() {
	ctx := context.Background()
	c, err := client.New(strings.Split(os.Getenv("FORGEYARD_ENDPOINTS"), ","))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	run, err := c.SubmitRun(ctx, "", runner.RunSpec{Name: "example", Jobs: []runner.JobSpec{{
		Name: "greet",
		Env:  map[string]string{"GATE": os.Getenv("GATE")},
		Run:  `echo before the failover; until [ -e "$GATE" ]; do sleep 0.1; done; echo after the failover`,
	}}})
	if err != nil {
		log.Fatal(err)
	}
	out := io.MultiWriter(os.Stdout, os.Stderr) // standard error tells the test when to kill the daemon
	if err := c.CopyLog(ctx, out, &client.Log{Run: run.ID, Job: "greet", Follow: true}); err != nil {
		log.Fatal(err)
	}
	for run.State == runner.RunRunning { // The log can end before the result is recorded.
		time.Sleep(100 * time.Millisecond)
		if run, err = c.Run(ctx, run.ID); err != nil {
			log.Fatal(err)
		}
	}
	fmt.Println(run.State)
	// Output:
	// before the failover
	// after the failover
	// succeeded
}
