// This file lets the test binary act as the keeper and as the service in the tests with real processes.

package host_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"golang.org/x/net/websocket"

	"github.com/forgeyard/forgeyard/roles/service/host"
)

func TestMain(m *testing.M) {
	switch args := append(os.Args[1:], ""); args[0] {
	case "keeper":
		ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
		defer stop()
		cfg := host.KeeperConfig{Name: "web-1", Dir: args[1], Bind: "127.0.0.1", Users: args[2] == "users", Logger: slog.Default()}
		if port, err := strconv.ParseUint(args[2], 10, 16); err == nil {
			cfg.HTTPPort = uint16(port)
		}
		replace := make(chan os.Signal, 1)
		signal.Notify(replace, syscall.SIGUSR2)
		cfg.Replace = replace
		if err := host.Keep(ctx, cfg); err != nil {
			log.Fatal(err)
		}
	case "service":
		log.Fatal(service(args[1:]))
	default:
		os.Exit(m.Run())
	}
}

// service is the HTTP server that the tests deploy. It has no graceful shutdown, so a request that is open at SIGTERM is lost.
func service(faults []string) error {
	version := os.Getenv("FORGEYARD_VERSION")
	if slices.Contains(faults, "ignore-sigterm") {
		signal.Ignore(syscall.SIGTERM)
	}
	http.HandleFunc("/up", func(w http.ResponseWriter, _ *http.Request) {
		if slices.Contains(faults, "never-healthy") {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	http.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if slices.Contains(faults, "answer-500") {
			w.WriteHeader(http.StatusInternalServerError)
		}
		fmt.Fprint(w, version, string(body))
	})
	http.HandleFunc("/pid", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, os.Getpid()) })
	http.HandleFunc("/port", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, os.Getenv("PORT")) })
	var page []byte // about 100 kB of HTML
	for i := range 1000 {
		page = fmt.Appendf(page, `<tr><td><a href="/orders/%d">Order %x</a></td><td class="price">%d.%02d</td><td>shipped</td></tr>`, i, i*i*7919, i*37%500, i%100)
	}
	http.HandleFunc("/page", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		w.Header().Set("Content-Length", fmt.Sprint(len(page)))
		_, _ = w.Write(page)
	})
	http.HandleFunc("/headers", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, r.Host, r.URL.RawQuery, r.Header.Get("X-Forwarded-For"), r.Header.Get("X-Forwarded-Proto"), r.Header.Get("X-Forwarded-Host"))
	})
	http.HandleFunc("/crash", func(http.ResponseWriter, *http.Request) {
		fmt.Println("crashing on request")
		os.Exit(3)
	})
	http.HandleFunc("/slow", func(w http.ResponseWriter, r *http.Request) { // ends once the named file exists
		fmt.Fprint(w, version)
		_ = http.NewResponseController(w).Flush()
		for _, err := os.Stat(r.FormValue("until")); err != nil; _, err = os.Stat(r.FormValue("until")) {
			<-time.After(5 * time.Millisecond)
		}
		fmt.Fprint(w, " done")
	})
	http.HandleFunc("/poll", func(w http.ResponseWriter, _ *http.Request) { // /poll takes longer to respond than the proxy's timeout for a page allows.
		<-time.After(14 * time.Second)
		fmt.Fprint(w, version)
	})
	http.Handle("/socket", websocket.Handler(func(c *websocket.Conn) {
		for text := ""; websocket.Message.Receive(c, &text) == nil; {
			_ = websocket.Message.Send(c, version+" "+text)
		}
	}))
	return http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil)
}
