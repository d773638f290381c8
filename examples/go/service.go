// Serves `GET /documents/ID` to the users who may view the document. See docs/integrate/clients.md.
//
//	go build -o service . && ./service HOST:PORT,HOST:PORT LISTEN_PORT
package main

import (
	"fmt"
	"log"
	"net/http"
	"os"
	"strings"

	"portcullis.invalid/portcullis"
	"portcullis.invalid/portcullis/httpguard"
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: service HOST:PORT,HOST:PORT LISTEN_PORT")
	}
	client, err := portcullis.New(portcullis.Options{
		Endpoints: strings.Split(os.Args[1], ","),
		CAFile:    os.Getenv("PORTCULLIS_CA_FILE"),
		APIKey:    os.Getenv("PORTCULLIS_API_KEY"),
	})
	if err != nil {
		log.Fatal(err)
	}
	// A real service takes the user from its session, or from a proxy that authenticates.
	guard := httpguard.Guard{Client: client, User: func(request *http.Request) string { return request.Header.Get("X-User") }}
	mayView := guard.Require("view", httpguard.PathValue("document", "id"))

	http.Handle("GET /documents/{id}", mayView(http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
		fmt.Fprintln(response, "the contents of", request.PathValue("id"))
	})))
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Args[2], nil))
}
