// Command app is a service written against release 0.0.2. It is built with that release's client, and with today's.
package main

import (
	"fmt"
	"log"
	"net/http"
	"os"

	"github.com/keyquorum/keyquorum/client"
)

func main() {
	kq, err := client.New(client.FromEnv())
	if err != nil {
		log.Fatal(err)
	}
	defer kq.Close()
	http.HandleFunc("/issue/{user}", func(w http.ResponseWriter, r *http.Request) {
		token, err := kq.Issue(r.Context(), r.PathValue("user"), nil)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		fmt.Fprint(w, token.Reveal())
	})
	http.HandleFunc("/revoke/{user}", func(w http.ResponseWriter, r *http.Request) {
		if err := kq.RevokeUser(r.Context(), r.PathValue("user")); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})
	http.HandleFunc("/revoke/{user}/{session}", func(w http.ResponseWriter, r *http.Request) {
		if err := kq.RevokeSession(r.Context(), r.PathValue("user"), r.PathValue("session")); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})
	http.Handle("/auth", kq.Require(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})))
	log.Print(http.ListenAndServe(os.Args[1], nil))
}
