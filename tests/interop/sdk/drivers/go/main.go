// The scenario driver of the Go SDK. ../../README.md describes the protocol.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"os"

	"portcullis.invalid/portcullis"
)

// kinds is ordered, because a decision that is too old is also unavailable.
var kinds = []struct {
	err  error
	name string
}{
	{portcullis.ErrTooOld, "too_old"},
	{portcullis.ErrInvalid, "invalid"},
	{portcullis.ErrNotFound, "not_found"},
	{portcullis.ErrAlreadyExists, "already_exists"},
	{portcullis.ErrRefused, "refused"},
	{portcullis.ErrResourceExhausted, "resource_exhausted"},
	{portcullis.ErrUnavailable, "unavailable"},
	{portcullis.ErrInternal, "internal"},
}

type object = map[string]any

func main() {
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	input.DisallowUnknownFields()
	input.UseNumber()
	var d driver
	for {
		var r request
		if err := input.Decode(&r); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		result, err := d.execute(context.Background(), r)
		response := object{"ok": result}
		if err != nil {
			response = object{"error": object{"kind": kindOf(r.Op, err), "reason": portcullis.Reason(err), "message": err.Error()}}
		}
		if err := output.Encode(response); err != nil {
			log.Fatal(err)
		}
	}
}

func kindOf(op string, err error) string {
	if (op == "connect" || op == "object" || op == "parse_object") && errors.Is(err, portcullis.ErrInvalid) {
		return "usage"
	}
	for _, kind := range kinds {
		if errors.Is(err, kind.err) {
			return kind.name
		}
	}
	return "untyped"
}
