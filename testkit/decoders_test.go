// Every function that decodes what comes from outside has a fuzz target, or a reason why not.

package testkit

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// decoders names, for each function, the target that reaches it. One that calls a
// general decoder (generalDecoders) must be here; those with a format of their own are
// here because somebody wrote them down.
var decoders = map[string]string{
	"fsm DecodeProposal": "fsm FuzzDecodeCommand", "fsm decodeAs": "fsm FuzzDecodeCommand", "fsm DecodeSnapshot": "fsm FuzzDecodeSnapshot", "fsm EncodeProposal": "fsm FuzzEncodeProposal",
	"fsm ParseEndpoint": "fsm FuzzParseEndpoint", "fsm ParseNodeID": "fsm FuzzParseID",

	"transport/pki decodeCerts": "transport/pki FuzzParseFiles", "transport/pki decodeKey": "transport/pki FuzzParseFiles", "transport/pki ParseSubject": "transport/pki FuzzParseSubject",
	"transport/pki SubjectOf": "transport/pki FuzzCertificateName", "transport decode": "transport FuzzDecodeEnvelope", "transport readFrame": "transport FuzzFrame", "transport/echo Answer": "transport/echo FuzzPacket",
	"transport/rafttransport decodeRequest": "transport/rafttransport FuzzDecodeRequest", "transport/rafttransport decodeAppendResponse": "transport/rafttransport FuzzDecodeAnswer",

	"cluster/trace read": "cluster/trace FuzzRead", "cluster/config/ron Parse": "cluster/config/ron FuzzRON", "cluster/config readFile": "cluster/config FuzzLoad",
	"transport/textfile fromUTF16": "cluster/config/ron FuzzRON", "cmd/forgeyard/internal/firststart Read": "none: written by forgeyard init, read by encoding/json alone",
	"cmd/forgeyard/internal/setup readDescription": "none: the operator's own file, read by yaml.v3 alone", "cmd/forgeyard/internal/setup forgetFounder": ownDocument,
	"cmd/forgeyard/internal/setup editDescription": "none: the operator's own file, read by yaml.v3 alone",
	"cmd/forgeyard/internal/setup founder":         "none: written by forgeyard init, read by encoding/json alone",
	"cluster/config readNodeState":                 "cluster/config FuzzNodeState", "cluster/config InlineDSN": "cluster/config FuzzShownDSN",
	"cluster/membership handleJoin": "cluster/membership FuzzJoinMessages", "cluster/membership handleVouch": "cluster/membership FuzzJoinMessages",
	"cluster/membership handle": "cluster/membership FuzzJoinMessages", "cluster/membership Check": "cluster/membership FuzzToken",
	"cluster/membership handleObserve": "cluster/membership FuzzJoinMessages", "cluster/membership TrustRoutes": "cmd/forgeyard/daemon FuzzBodies",
	"cluster/admin post":          "cmd/forgeyard/daemon FuzzBodies",
	"cluster/access/token Verify": "cluster/access/token FuzzVerify", "cluster/access/token readBlock": "cluster/access/token FuzzReadPublic", "cluster/access/token ReadSigner": "cluster/access/token FuzzReadSigner",

	"cluster/raftnode DecodeRequest": "cluster/raftnode FuzzControlRequest", "cluster/raftnode handlePing": "cluster/raftnode FuzzControlRequest",
	"cluster/raftnode handlePropose": "cluster/raftnode FuzzControlRequest", "cluster/raftnode handleTestify": "none: the request has no fields",
	"cluster/raftnode proof": "cluster/raftnode FuzzControlReply", "cluster/raftnode commit": "cluster/raftnode FuzzControlReply",
	"cluster/raftnode/internal/storage ReadSealed": "cluster/raftnode/internal/storage FuzzGuardFiles", "cluster/raftnode/internal/storage readTail": "cluster/raftnode/internal/storage FuzzGuardFiles", "cluster/raftnode/internal/storage unsealEntry": "cluster/raftnode/internal/storage FuzzUnsealEntry",
	"cluster/raftnode/internal/storage unsealStable": "cluster/raftnode/internal/storage FuzzSealedStable", "cluster/raftnode/internal/storage look": "cluster/raftnode/internal/storage FuzzSnapshotMeta", "cluster/raftnode/internal/storage checkBoltFile": "cluster/raftnode/internal/storage FuzzBoltFile",

	"cluster/access ReadJSON": "cmd/forgeyard/daemon FuzzBodies", "cluster/access/token serve": "cmd/forgeyard/daemon FuzzBodies", "cluster/membership serveAdd": "cmd/forgeyard/daemon FuzzBodies",
	"cluster/membership servePromote": "cmd/forgeyard/daemon FuzzBodies", "roles/artifact serveCollect": "cmd/forgeyard/daemon FuzzBodies", "roles/runner/internal/runapi optionalJSON": "cmd/forgeyard/daemon FuzzBodies",
	"roles/runner/internal/runapi cancel": "cmd/forgeyard/daemon FuzzBodies", "roles/runner/internal/runapi change": "cmd/forgeyard/daemon FuzzBodies", "roles/runner/internal/runapi submit": "roles/runner/model FuzzRunSpec",

	"roles/events ParseCursor": "roles/events FuzzParseCursor", "roles/events resume": "roles/events FuzzResume", "roles/events parse": "roles/events FuzzNotification",
	"roles/artifact/model ParseDigest": "roles/artifact FuzzParseDigest", "roles/artifact/model ParseHex": "roles/artifact FuzzParseDigest", "roles/artifact open": "roles/artifact FuzzOpenURL",
	"roles/artifact NewLogs": "roles/artifact FuzzLogChunk", "roles/artifact Unpack": "roles/artifact FuzzUnpack", "roles/artifact UnpackZstd": "roles/artifact FuzzUnpackZstd",
	"roles/artifact Last":                      "none: this fleet's own rows",
	"roles/runner/internal/gateway parseLease": "roles/runner/internal/gateway FuzzDecodeMessage",
	"roles/runner/internal/wire DecodeMessage": "roles/runner/internal/gateway FuzzDecodeMessage", "roles/runner/internal/wire DecodeFrame": "roles/runner/internal/gateway FuzzDecodeFrame", "roles/runner/internal/runapi filterOf": "roles/runner/internal/runapi FuzzFilter",
	"roles/runner/internal/runapi contentDigest": "roles/runner/internal/runapi FuzzContentDigest", "roles/runner/internal/agent readHigh": "roles/runner/internal/agent FuzzJournal", "roles/runner/internal/agent readStarts": "roles/runner/internal/agent FuzzJournal", "roles/runner/internal/agent decodeLine": "roles/runner/internal/agent FuzzJournal",
	"roles/internal/supervisor readOrders": "roles/internal/supervisor FuzzSupervisorLines", "roles/internal/supervisor Supervise": "roles/internal/supervisor FuzzSupervisorLines", "roles/runner/internal/executor listen": "none: a pipe from a process of the same binary",

	"cluster/config UnmarshalRON": "cluster/config FuzzLoad", "roles/release/internal/api create": "cmd/forgeyard/daemon FuzzBodies",
	"roles/release/internal/api setChannel": "cmd/forgeyard/daemon FuzzBodies", "roles/release/internal/api promote": "cmd/forgeyard/daemon FuzzBodies",
	"roles/release/internal/api delete": "cmd/forgeyard/daemon FuzzBodies", "roles/release/internal/api prune": "cmd/forgeyard/daemon FuzzBodies",
	"roles/release/internal/publish decodePointer": "none: a pointer that the fleet wrote, read by encoding/json alone",

	"roles/deploy/internal/bundle ParseManifest": "roles/deploy/internal/bundle FuzzRead", "roles/deploy/internal/bundle Canonical": "roles/deploy/internal/bundle FuzzRead",
	"roles/deploy/internal/bundle Docs": "roles/deploy/internal/bundle FuzzRead", "roles/deploy/internal/wasmhost checkSizes": "roles/deploy/internal/wasmhost FuzzCheckSizes",
	"roles/deploy/internal/bundle run": "none: read by encoding/json alone", "roles/deploy/internal/admission call": "none: a module's answer, read by encoding/json and then validated as a run is",
	"roles/deploy/internal/build readProject": "cluster/config/ron FuzzRON", "roles/deploy/internal/build readVectors": "none: read by encoding/json alone",
	"roles/deploy/internal/api rollback": "none: one boolean, read by access.ReadJSON", "roles/deploy/internal/participant readFence": "none: this node's own file, read by encoding/json alone",
	"roles/deploy serve": "none: a member's request, read by the CBOR library alone", "roles/deploy/guest decode": "none: runs inside the module's sandbox",
	"roles/deploy/guest decodeDelivery": "none: runs inside the module's sandbox", "roles/deploy/internal/admission payload": "none: read by net/url and encoding/json alone",
	"roles/deploy/internal/wasmhost ask": "none: this executable's own worker, read by encoding/gob alone", "roles/deploy/internal/wasmhost serve": "none: the parent's request, read by encoding/gob alone",
	"roles/deploy/internal/bundle ReadImageFile": "roles/deploy/internal/bundle FuzzReadImageFile",
	"roles/deploy/provider call":                 "none: the supervisor's answer, read by encoding/json alone", "roles/deploy/provider Handler": "none: a private socket, read by encoding/json alone",
	"roles/source/internal/git readAdvertisement": "roles/source/internal/git FuzzAdvertisement", "roles/source/internal/api add": "cmd/forgeyard/daemon FuzzBodies",
	"roles/source/internal/api set": "cmd/forgeyard/daemon FuzzBodies", "roles/source/internal/api remove": "cmd/forgeyard/daemon FuzzBodies",
	"roles/source/internal/api start": "cmd/forgeyard/daemon FuzzBodies", "roles/runner/internal/runapi setPool": "cmd/forgeyard/daemon FuzzBodies",
	"roles/source/internal/api rerun": "cmd/forgeyard/daemon FuzzBodies", "roles/runner/internal/runapi rerun": "cmd/forgeyard/daemon FuzzBodies",
	"roles/runner/internal/runapi removeAgent": "cmd/forgeyard/daemon FuzzBodies",
	"roles/source/internal/api copyUnescaped":  "none: two hex digits", "cmd/forgeyard/server Write": "none: this daemon's own answer",

	"roles/service/internal/host/local Receive": "none: a private socket, read by encoding/json alone", "roles/service/internal/host/keeper load": ownDocument,
	"roles/service/internal/daemon/api set": "cmd/forgeyard/daemon FuzzBodies", "roles/service/internal/daemon/api label": "cmd/forgeyard/daemon FuzzBodies",
	"roles/service/internal/daemon/api request": "cmd/forgeyard/daemon FuzzBodies", "roles/service/internal/daemon/gateway serveLogs": ownDocument,
	"roles/service/internal/daemon/gateway read":    "none: frames of a host with a certificate, read by encoding/json alone",
	"roles/internal/yamlfile firstBadLine":          "roles/source/runfile FuzzRead",
	"roles/service/servicefile readDocument":        "roles/service/servicefile FuzzServiceFiles",
	"roles/service/internal/host/link handleDaemon": ownDocument, "roles/service/internal/host/link download": ownDocument,
	"roles/service/internal/host/machine readReports": "none: a pipe from a process of the same binary",

	"cmd/forgeyard/examples/modules/push respond": "none: runs inside the module's sandbox",

	"cmd/forgeyard/internal/doctor ask": ownDocument, "cmd/forgeyard/daemon observe": ownDocument, "cmd/forgeyard/internal/recovery/commitwitness Learn": ownDocument,
	"cmd/forgeyard/internal/audit pending": ownDocument, "cmd/forgeyard/internal/recovery/commitwitness Load": ownDocument, "cmd/forgeyard/server audited": ownDocument,
	"cmd/forgeyard/internal/console report": ownDocument, "cmd/forgeyard/internal/doctor readEvents": ownDocument, "roles/events about": ownDocument,
	"cmd/forgeyard/internal/doctor authorityExpiry": ownDocument, "cmd/forgeyard/internal/doctor verifySnapshot": ownDocument, "roles/store readServer": ownDocument,
	"cmd/forgeyard/internal/console serveLink": "none: one boolean, read by access.ReadJSON", "cmd/forgeyard/internal/recovery/dbrecovery serve": "none: one string, read by access.ReadJSON",

	"cmd/forgeyard/internal/credentials create": "cmd/forgeyard/daemon FuzzBodies", "cmd/forgeyard/internal/console revoke": "cmd/forgeyard/daemon FuzzBodies",
	"cmd/forgeyard/internal/console login": "cmd/forgeyard/daemon FuzzBodies", "cmd/forgeyard/internal/console logout": "cmd/forgeyard/daemon FuzzBodies",
	"cmd/forgeyard/internal/console texts": "none: a verified claim, read by encoding/json alone", "cluster/access ScopeInBody": "none: read by access.ReadJSON alone",

	"cmd/forgeyard/internal/console/localapi Copy": ownDocument, "roles/release/internal/api reject": "none: one string, read by access.ReadJSON",
	"cmd/forgeyard/internal/console/joblog Search": "cmd/forgeyard/internal/console/joblog FuzzLog",

	"cmd/forgeyard/internal/doctor askSymptoms": ownDocument,
	"cmd/forgeyard/internal/storesite readNote": ownDocument, "cmd/forgeyard/internal/storesite serve": "none: a string and a boolean, read by access.ReadJSON",

	"cmd/forgeyard/internal/recovery/bootwitness handle": "none: a member's request of numbers, read by the CBOR library alone",

	"cmd/forgeyard/server ownName": "cmd/forgeyard/server FuzzHost", "cmd/forgeyard/server admissible": "cmd/forgeyard/server FuzzCrossSite",
	"cmd/forgeyard/daemon askFacts": "none: the leader's own view, read by encoding/json alone",
	"roles/client refused":          "roles/client FuzzRefusal", "roles/client read": "roles/client FuzzEventStream",
	"roles/client Decode": "none: the daemon's answer, read by encoding/json alone",
	"roles/client call":   "none: the daemon's answer, read by encoding/json alone", "cmd/forgeyard/cli/internal/render Clean": "cmd/forgeyard/cli FuzzClean",
	"cmd/forgeyard/cli/internal/runcmd event":   "none: the daemon's answer, read by encoding/json alone",
	"cmd/forgeyard/cli/internal/runcmd facts":   "none: the daemon's answer, read by encoding/json alone",
	"cmd/forgeyard/cli/internal/shell timeless": "none: what this command wrote itself", "cmd/forgeyard/cli/internal/render YAML": "none: what this command wrote itself",
	"roles/source/runfile decode": "roles/source/runfile FuzzRead", "roles/internal/yamlfile Parse": "roles/source/runfile FuzzRead",
	"cmd/forgeyard/cli/internal/clustercmd NodeID": "transport/pki FuzzCertificateName",
	"cmd/forgeyard/dev forgeyard":                  "none: the output of this same binary", "cmd/forgeyard/dev push": "none: the answer of the fleet that this process started",
	"cmd/forgeyard/dev status": "none: the harness's own socket",
}

const ownDocument = "none: written by this fleet, and read by a library alone"

// generalDecoders are the names under which a text of any kind is decoded.
var generalDecoders = []string{"Unmarshal", "Decode", "ReadJSON", "optionalJSON", "DecodeRequest"}

func TestEveryDecoderHasItsTarget(t *testing.T) {
	functions, targets := map[string]bool{}, map[string]bool{}
	root := moduleRoot(t)
	walkModule(t, root, func(path string) {
		if !strings.HasSuffix(path, ".go") || strings.HasPrefix(path, "testkit/") {
			return
		}
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, path), nil, 0)
		require.NoError(t, err)
		for _, d := range file.Decls {
			f, ok := d.(*ast.FuncDecl)
			if !ok {
				continue
			}
			name := filepath.Dir(path) + " " + f.Name.Name
			switch test := strings.HasSuffix(path, "_test.go"); {
			case test && strings.HasPrefix(f.Name.Name, "Fuzz"):
				targets[name] = false
			case !test:
				functions[name] = true
				assert.True(t, decoders[name] != "" || !callsGeneralDecoder(f), "%s decodes something: give it a fuzz target, or say in this file why not", name)
			}
		}
	})
	for name, target := range decoders {
		require.True(t, functions[name], "%s is not there", name)
		if strings.HasPrefix(target, "none: ") {
			continue
		}
		require.Contains(t, targets, target, "the target of %s is not there", name)
		targets[target] = true
	}
	for _, target := range slices.Sorted(maps.Keys(targets)) {
		require.True(t, targets[target], "%s: what does it reach?", target)
	}
}

func callsGeneralDecoder(f *ast.FuncDecl) (calls bool) {
	ast.Inspect(f, func(n ast.Node) bool {
		if call, ok := n.(*ast.CallExpr); ok {
			switch callee := call.Fun.(type) {
			case *ast.SelectorExpr:
				calls = calls || slices.Contains(generalDecoders, callee.Sel.Name)
			case *ast.Ident:
				calls = calls || slices.Contains(generalDecoders, callee.Name)
			}
		}
		return true
	})
	return calls
}
