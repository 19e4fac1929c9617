// This file defines the commands that read a database as it was, take back a mistake, and open a tunnel.

package model

import (
	"encoding/json"
	"slices"
)

// DataRequest is a command of an [ExecRequest] that the host answers itself. One of its fields is set.
type DataRequest struct {
	Changes *ChangesRequest `json:"changes,omitempty"`
	Past    *PastRequest    `json:"past,omitempty"`
	Revert  *RevertRequest  `json:"revert,omitempty"`
	Tunnel  *TunnelRequest  `json:"tunnel,omitempty"`
}

// dataCommand is the program's name in such a command.
const dataCommand = "@data"

// Command returns the value of ExecRequest.Run.
func (r DataRequest) Command() []string {
	text, _ := json.Marshal(r) // A time beyond the year 9999 leaves a request that the host refuses.
	return []string{dataCommand, string(text)}
}

// DataRequestOf is the inverse of [DataRequest.Command]. It returns false for any other command.
func DataRequestOf(command []string) (r DataRequest, ok bool) {
	ok = len(command) == 2 && command[0] == dataCommand && json.Unmarshal([]byte(command[1]), &r) == nil
	return r, ok
}

// PastRequest runs a command beside a second copy of the service, which has the data of a moment.
type PastRequest struct {
	Moment string   `json:"moment"` // its id
	Run    []string `json:"run"`
}

// RevertRequest takes back the rows that some commits have deleted or overwritten. The host prints a [RevertReport] as
// a line of JSON.
type RevertRequest struct {
	Commits []string `json:"commits"`
	// KeepNewer goes on without what conflicts with later writes.
	KeepNewer bool `json:"keep_newer,omitempty"`
	// Asks makes the host first report a trial. It goes on if it then reads the byte y, and prints a second report.
	Asks bool `json:"asks,omitempty"`
	// DryRun makes the host report only the trial, and then print its SQL.
	DryRun bool `json:"dry_run,omitempty"`
}

// RevertReport says what a revert has done, or would do.
type RevertReport struct {
	Tables []RevertedTable `json:"tables"`
	// Inserted counts the rows that the commits have added. They stay.
	Inserted int64 `json:"inserted,omitempty"`
	// Conflicts describes some of the rows that later writes are in the way of, and More counts the others.
	Conflicts []string `json:"conflicts,omitempty"`
	More      int      `json:"more,omitempty"`
	IsRefused bool     `json:"refused,omitempty"` // because of those
	IsDone    bool     `json:"done,omitempty"`
	Point     string   `json:"point,omitempty"` // the id of the moment just before it
}

// RevertedTable counts the deleted rows of a table that are put back, and the updated ones that are restored.
type RevertedTable struct {
	Table    string `json:"table"`
	PutBack  int64  `json:"put_back,omitempty"`
	Restored int64  `json:"restored,omitempty"`
}

// Add counts rows of a table.
func (r *RevertReport) Add(table string, putBack, restored int64) {
	i := slices.IndexFunc(r.Tables, func(t RevertedTable) bool { return t.Table == table })
	if i >= 0 {
		r.Tables[i].PutBack += putBack
		r.Tables[i].Restored += restored
	} else if putBack+restored > 0 {
		r.Tables = append(r.Tables, RevertedTable{table, putBack, restored})
	}
}

// TunnelRequest connects the command's input and output to a session of a PostgreSQL. The output begins with the
// messages that follow a successful login.
type TunnelRequest struct {
	// Parameters are those of the client's first message. Without a database, the server's usual one is taken.
	Parameters map[string]string `json:"parameters,omitempty"`
	Write      bool              `json:"write,omitempty"`
	// Cancel is a client's request to cancel a statement. It is passed on, and no session is opened.
	Cancel []byte `json:"cancel,omitempty"`
}
