package portcullis

import (
	"fmt"
	"net/url"
	"regexp"
	"strings"
	"unicode/utf8"
)

const idBytesMax = 1_024

var (
	typeName  = regexp.MustCompile(`^[a-z][a-z0-9_]*(/[a-z][a-z0-9_]*)*$`)
	pseudonym = regexp.MustCompile(`^~[0-9a-f]{40}$`)
)

// Ref is an object such as `document:plan`, a userset such as `group:eng#member`, or a wildcard such as `user:*`.
//
// Write a constant as it is, and build every other value with [Object]. The type keeps `"user:" + id` from compiling,
// where an ID such as `*` or `eng#member` would change the meaning of a call.
type Ref string

// Object returns `type:id` for any ID of the application, with the characters escaped that an ID cannot have.
//
// If the ID is empty, is not UTF-8 or escapes to more than 1,024 bytes, every call with the result fails with
// [ErrInvalid], as does [ParseObject].
func Object(objectType, id string) Ref {
	// A colon would move the rest of the type into the ID. Escaped, it makes the type invalid.
	return Ref(strings.ReplaceAll(objectType, ":", "%3A") + ":" + escapeID(id))
}

// Userset returns the subjects that have a relation to an object, such as `group:eng#member`.
func Userset(objectType, id, relation string) Ref {
	return Object(objectType, id) + "#" + Ref(relation)
}

// Wildcard returns all subjects of a type, such as `user:*`.
func Wildcard(objectType string) Ref {
	return Ref(objectType + ":*")
}

// ParseObject is the inverse of [Object]. It fails with [ErrInvalid] for a userset, a wildcard or a malformed object. The
// pseudonym of an erased subject is returned unchanged.
func ParseObject(object Ref) (objectType, id string, err error) {
	objectType, escaped, _ := strings.Cut(string(object), ":")
	if !typeName.MatchString(objectType) || escaped == "" || len(escaped) > idBytesMax {
		return "", "", invalid("`%.100s` is not an object: expected `type:id` with an ID of 1 to %d bytes", object, idBytesMax)
	}
	if pseudonym.MatchString(escaped) {
		return objectType, escaped, nil
	}
	// An ID has one spelling, so that a lock or a revocation cannot miss its target through another.
	if id, err = url.PathUnescape(escaped); err != nil || !utf8.ValidString(id) || escapeID(id) != escaped {
		return "", "", invalid("`%.100s` is not an object: its ID is not the escaped form of any text", object)
	}
	return objectType, id, nil
}

func escapeID(id string) string {
	var escaped strings.Builder
	escaped.Grow(len(id))
	for _, b := range []byte(id) {
		if 'a' <= b && b <= 'z' || 'A' <= b && b <= 'Z' || '0' <= b && b <= '9' || strings.IndexByte("/_|-=+.@:", b) >= 0 {
			escaped.WriteByte(b)
		} else {
			fmt.Fprintf(&escaped, "%%%02X", b)
		}
	}
	return escaped.String()
}
