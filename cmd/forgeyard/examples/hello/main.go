// Command hello is the example web service. `make run` pushes this folder to the fleet's Git forge.
package main

import (
	"cmp"
	"crypto/subtle"
	"fmt"
	"log"
	"net/http"
	"os"
)

// Change this line, commit and push.
const greeting = "Hello from Forgeyard"

// version is set by the build.
var version = "dev"

func handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /up", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintf(w, "%s (version %s)\n", greeting, version) })
	mux.HandleFunc("GET /admin", func(w http.ResponseWriter, r *http.Request) {
		token := os.Getenv("ADMIN_TOKEN")
		if token == "" || subtle.ConstantTimeCompare([]byte(r.Header.Get("Authorization")), []byte("Bearer "+token)) != 1 {
			http.Error(w, "this page needs ADMIN_TOKEN", http.StatusUnauthorized)
			return
		}
		fmt.Fprintln(w, "Hello, admin")
	})
	return mux
}

func main() {
	address := "127.0.0.1:" + cmp.Or(os.Getenv("PORT"), "8080")
	log.Printf("version %s listens on %s", version, address)
	log.Fatal(http.ListenAndServe(address, handler()))
}
